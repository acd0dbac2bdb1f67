//! Collects a source's listeners. Isthmus has one of each name, and one set of client CAs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::Plan;

/// Closed unless the source has them. `http` is not among them: the console and the CLI need it.
const OPTIONAL: &str = "amqp amqps mqtt mqtts stomp stomps stream streams any anys aws awss https";

/// Whether clients need a certificate.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientAuth {
    #[default]
    Off,
    Wanted,
    Required,
}

/// The TLS options of a listener.
#[derive(Clone, Default)]
pub(crate) struct Tls<'a> {
    pub(crate) certificate: Option<&'a str>,
    pub(crate) key: Option<&'a str>,
    pub(crate) client_auth: ClientAuth,
    pub(crate) client_ca: Option<&'a str>,
    pub(crate) crl: Option<&'a str>,
}

#[derive(Default)]
pub(crate) struct Listeners<'a> {
    open: BTreeMap<&'static str, (Vec<String>, ClientAuth)>,
    certificates: Vec<(&'a str, &'a str)>,
    client_ca: Option<&'a str>,
    crls: Vec<&'a str>,
}

/// `HOST:PORT`, if both are valid.
pub(crate) fn address(host: &str, port: &str) -> Option<String> {
    let port: u16 = port.parse().ok()?;
    let host = host.trim_matches(['[', ']']);
    let is_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    match host.parse() {
        Ok(IpAddr::V6(_)) => Some(format!("[{host}]:{port}")),
        _ => (!host.is_empty() && host.chars().all(is_name)).then(|| format!("{host}:{port}")),
    }
}

/// Whether only local clients reach this `HOST:PORT`.
pub(crate) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|host| host.is_loopback())
}

impl<'a> Listeners<'a> {
    /// Adds an address to the listener `name`, or says why it stays closed.
    pub(crate) fn open(
        &mut self,
        name: &'static str,
        address: &str,
        tls: Option<&Tls<'a>>,
    ) -> Result<(), &'static str> {
        if self.open.values().any(|(addresses, _)| addresses.iter().any(|a| a == address)) {
            return Err("another listener has this address");
        }
        if let Some(tls) = tls {
            self.add_files(tls)?;
        }
        let (addresses, client_auth) = self.open.entry(name).or_default();
        addresses.push(address.to_owned());
        *client_auth = tls.map_or(ClientAuth::Off, |tls| tls.client_auth).max(*client_auth);
        Ok(())
    }

    fn add_files(&mut self, tls: &Tls<'a>) -> Result<(), &'static str> {
        let pair = tls.certificate.zip(tls.key);
        let pair =
            pair.ok_or("its certificate or key is unknown; set tls.certificate and tls.key")?;
        if tls.client_auth != ClientAuth::Off {
            let ca = tls
                .client_ca
                .ok_or("it verifies clients, but has no CA file; set tls.client_ca")?;
            if *self.client_ca.get_or_insert(ca) != ca {
                return Err(
                    "it trusts other CAs than an earlier listener, and tls.client_ca applies to all",
                );
            }
            self.crls.extend(tls.crl.filter(|crl| !self.crls.contains(crl)));
        }
        if !self.certificates.contains(&pair) {
            self.certificates.push(pair);
        }
        Ok(())
    }

    pub(crate) fn is_open(&self, name: &str) -> bool {
        self.open.contains_key(name)
    }

    /// Whether a client on another machine can connect to `name`.
    pub(crate) fn admits_remote(&self, name: &str, has_certificate: bool) -> bool {
        self.open.get(name).is_some_and(|(addresses, client_auth)| {
            (has_certificate || *client_auth != ClientAuth::Required)
                && !addresses.iter().all(|a| is_loopback(a))
        })
    }

    /// Whether any listener requests client certificates.
    pub(crate) fn verifies_clients(&self) -> bool {
        self.client_ca.is_some()
    }

    /// Writes `[listeners]` and `[tls]`.
    pub(crate) fn write(&self, plan: &mut Plan) {
        for name in OPTIONAL.split(' ') {
            plan.set(&format!("listeners.{name}"), "off");
        }
        for (name, (addresses, client_auth)) in &self.open {
            plan.set(&format!("listeners.{name}"), one_or_list(addresses));
            if *client_auth != ClientAuth::Off {
                let word = if *client_auth == ClientAuth::Wanted { "wanted" } else { "required" };
                plan.set(&format!("listeners.client_auth.{name}"), word);
            }
        }
        let (certificates, keys): (Vec<_>, Vec<_>) = self.certificates.iter().copied().unzip();
        for (setting, files) in [
            ("tls.certificate", &certificates[..]),
            ("tls.key", &keys),
            ("tls.client_ca", self.client_ca.as_slice()),
            ("tls.crls", &self.crls),
        ] {
            if !files.is_empty() {
                plan.set(setting, one_or_list(files));
            }
        }
    }
}

fn one_or_list(values: &[impl AsRef<str>]) -> toml::Value {
    match values {
        [one] => one.as_ref().into(),
        _ => values.iter().map(AsRef::as_ref).collect::<Vec<&str>>().into(),
    }
}
