//! The cryptography of TLS and of data at rest, chosen for the processor.
//!
//! AWS-LC signs, verifies and exchanges keys everywhere. Which library is faster at AES-GCM depends
//! on the processor. Peers see the same cipher suites in the same order either way.

pub mod aead;
pub mod x25519;

use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, aws_lc_rs};

/// The provider for a TLS configuration.
///
/// The first call also makes it the default of the process. rustls cannot choose one by itself when
/// it is built with two, and panics in libraries that name none.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let provider = fastest();
        // An error means that the process has a default already.
        provider.clone().install_default().ok();
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

fn fastest() -> CryptoProvider {
    #[cfg(target_arch = "x86_64")]
    if avx2::is_widest() {
        return avx2::provider();
    }
    aws_lc_rs::default_provider()
}

/// AWS-LC uses the wide AES instructions (VAES) only with AVX-512, and ring only with AVX2. So ring
/// is twice as fast on processors like Zen 3, and half as fast on Zen 4.
#[cfg(target_arch = "x86_64")]
mod avx2 {
    use rustls::crypto::{CryptoProvider, aws_lc_rs, ring};

    pub(super) fn is_widest() -> bool {
        is_x86_feature_detected!("vaes")
            && is_x86_feature_detected!("vpclmulqdq")
            && !is_x86_feature_detected!("avx512f")
    }

    /// AWS-LC's provider with ring's cipher suites.
    pub(super) fn provider() -> CryptoProvider {
        let cipher_suites = ring::DEFAULT_CIPHER_SUITES.to_vec();
        CryptoProvider { cipher_suites, ..aws_lc_rs::default_provider() }
    }

    #[test]
    fn the_suites_are_the_same_on_every_processor() {
        let names = |provider: CryptoProvider| -> Vec<_> {
            provider.cipher_suites.iter().map(rustls::SupportedCipherSuite::suite).collect()
        };
        assert_eq!(names(provider()), names(aws_lc_rs::default_provider()));
    }
}

#[test]
fn libraries_that_name_no_provider_get_this_one() {
    let ours = provider();
    let theirs = CryptoProvider::get_default().expect("it was installed");
    assert_eq!(theirs.cipher_suites, ours.cipher_suites);
}
