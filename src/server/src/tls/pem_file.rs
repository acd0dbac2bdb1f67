//! The certificates, keys and revocation lists in a PEM file.

use std::path::Path;

use isthmus_text::read_pem;
use rustls::pki_types::pem::{Error, PemObject};

pub(crate) fn first_in_pem<T: PemObject>(path: &Path) -> Result<T, Error> {
    T::from_pem_slice(&read_pem(path).map_err(Error::Io)?)
}

pub(crate) fn all_in_pem<T: PemObject>(path: &Path) -> Result<Vec<T>, Error> {
    T::pem_slice_iter(&read_pem(path).map_err(Error::Io)?).collect()
}
