//! Generates passwords. Nothing is stored until a user is given the hash.

use axum::Json;
use axum::extract::State;
use isthmus_api::users::{GeneratePasswords, GeneratedPassword, GeneratedPasswords};

use crate::api::body::Body;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState};

pub(super) async fn generate(
    State(api): ApiState,
    body: Body<GeneratePasswords>,
) -> Result<Json<GeneratedPasswords>, ApiError> {
    let (count, max) = (body.0?.count.unwrap_or(1), GeneratePasswords::COUNT_MAX);
    if !(1..=max).contains(&count) {
        return Err(ApiError::Invalid(format!("count must be 1 to {max}")));
    }
    let one = move |_| {
        api.hashing.generate().map(|generated| GeneratedPassword {
            password: generated.password,
            password_hash: generated.hash.text(),
            hashing_algorithm: generated.hash.algorithm().to_owned(),
        })
    };
    let passwords = spawn_blocking(move || (0..count).map(one).collect::<Result<Vec<_>, _>>());
    let passwords = passwords.await?.map_err(|error| ApiError::Invalid(error.to_string()))?;
    Ok(Json(GeneratedPasswords { passwords }))
}
