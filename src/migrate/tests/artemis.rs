//! artemis
