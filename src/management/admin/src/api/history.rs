//! The query parameters and the response of the `history` routes.

use std::collections::BTreeMap;

use axum::Json;
use isthmus_api::stats::StatsHistory;
use isthmus_model::now_ms;
use serde::Deserialize;

use super::ApiError;
use crate::mirror::{KEPT_MS, Point, Track};

pub(crate) type Response = Result<Json<StatsHistory>, ApiError>;

/// Which points are requested.
#[derive(Debug, Deserialize)]
pub(crate) struct Wanted {
    /// In milliseconds since 1970; 10 minutes ago if not given.
    from: Option<u64>,
    /// Names of series, separated by commas; all if not given.
    series: Option<String>,
}

impl Wanted {
    pub(crate) fn start_ms(&self) -> u64 {
        self.from.unwrap_or_else(|| now_ms().saturating_sub(KEPT_MS))
    }

    /// The points as columns, which are much smaller than objects.
    pub(crate) fn respond<const N: usize>(
        &self,
        names: &[&str],
        points: &[Point<N>],
        step_ms: u64,
    ) -> Response {
        let all = names.join(",");
        let mut series = BTreeMap::new();
        for name in self.series.as_deref().unwrap_or(&all).split(',') {
            let place = names.iter().position(|known| *known == name).ok_or_else(|| {
                ApiError::Invalid(format!("unknown series '{name}'; use one of {all}"))
            })?;
            let values = points.iter().map(|point| point.values[place]);
            series.insert(name.to_owned(), values.collect());
        }
        Ok(Json(StatsHistory {
            interval_s: step_ms / 1_000,
            timestamps: points.iter().map(|point| point.at_ms).collect(),
            series,
        }))
    }

    pub(crate) fn of_track<const N: usize>(&self, names: &[&str], track: &Track<N>) -> Response {
        let (points, is_by_minute) = track.since(self.start_ms());
        let points: Vec<Point<N>> = points.copied().collect();
        self.respond(names, &points, if is_by_minute { 60_000 } else { 1_000 })
    }
}
