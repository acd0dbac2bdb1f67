//! Java's key store and trust store become the files of `[tls]`.

use std::rc::Rc;

use super::listeners::Uri;
use super::load;
use super::xml::Node;
use crate::{Files, Origin, Outcome, Plan, SourceFile};

/// Attributes of `<sslContext>` that do not restrict clients. The format is told by the content.
const HARMLESS: &str = "keyStore keyStorePassword keyStoreKeyPassword keyStoreType \
    keyStoreAlgorithm trustStore trustStorePassword trustStoreType trustStoreAlgorithm \
    secureRandomAlgorithm protocol provider";

struct Store {
    named: String,
    password: String,
    from: Rc<SourceFile>,
}

impl Store {
    /// Its absolute path, and what `read` finds in it.
    fn open<T>(
        &self,
        files: &Files<'_>,
        read: fn(&[u8], &str) -> Result<T, isthmus_key_store::Error>,
    ) -> Result<(String, T), String> {
        let name = load::file_name(&self.named);
        let path = load::find(&self.named, &self.from, files).ok_or_else(|| {
            format!("{name} was not found; copy it beside the configuration, and plan again")
        })?;
        let failed = |error: &dyn std::fmt::Display| format!("{name} cannot be used: {error}");
        let bytes = files.disk.read(&path).map_err(|error| failed(&error))?;
        let content = read(&bytes, &self.password).map_err(|error| failed(&error))?;
        let path = std::path::absolute(path).map_err(|error| failed(&error))?;
        Ok((path.display().to_string(), content))
    }
}

/// The stores of all connectors. Isthmus's listeners share one certificate and one list of CAs.
#[derive(Default)]
pub(crate) struct Stores {
    /// The key store and the trust store of the first connector.
    first: Option<[Option<Store>; 2]>,
    /// Why they are not used.
    refusal: Option<&'static str>,
    /// ActiveMQ's `<sslContext>`.
    context: Option<Origin>,
}

impl Stores {
    pub(super) fn refuse(&mut self, why: &'static str) {
        self.refusal = Some(why);
    }

    /// `stores` has the path and the password of the key store, and of the trust store.
    fn add(&mut self, node: &Node, stores: [(Option<&str>, Option<&str>); 2]) {
        let new = stores.map(|(named, password)| {
            let (named, password) = (named?.to_owned(), password.unwrap_or_default().to_owned());
            Some(Store { named, password, from: Rc::clone(&node.file) })
        });
        let paths = |all: &[Option<Store>; 2]| {
            all.each_ref().map(|store| store.as_ref().map(|store| store.named.clone()))
        };
        match &self.first {
            None => self.first = Some(new),
            Some(first) if paths(first) == paths(&new) => {}
            Some(_) => self.refuse("the connectors have different stores"),
        }
    }

    /// ActiveMQ's, in the element `<sslContext>`.
    pub(crate) fn read_context(&mut self, broker: &Node) {
        for outer in broker.all(&["sslContext"]) {
            self.context = Some(outer.cover().origin());
            let node = outer.peek("sslContext").unwrap_or(outer);
            let is_harmless = |child: &Node| HARMLESS.split(' ').any(|name| name == child.name);
            if !node.children.iter().all(is_harmless) {
                self.refuse(
                    "sslContext has settings that may restrict clients; for crlPath, set tls.crls",
                );
            }
            let value = |name: &str| node.peek(name).map(|child| child.text.as_str());
            let store = |kind: &str| (value(kind), value(&format!("{kind}Password")));
            self.add(node, ["keyStore", "trustStore"].map(store));
        }
    }

    /// Artemis's, in the URI of an acceptor.
    pub(crate) fn read_options(&mut self, node: &Node, uri: &mut Uri<'_>, has_tls: bool) {
        let stores = ["keyStore", "trustStore"].map(|kind| {
            // A store with several keys is refused, so an alias can name only the one.
            let [path, password, ..] = ["Path", "Password", "Type", "Provider", "Alias"]
                .map(|part| uri.take(&format!("{kind}{part}")));
            (path, password)
        });
        if has_tls {
            self.add(node, stores);
        }
    }

    /// For a broker without TLS connectors.
    pub(super) fn note_unused(self, plan: &mut Plan) {
        if let Some(origin) = self.context {
            let detail = "No listener uses TLS. A bridge has its own certificate and CAs.";
            plan.note(Outcome::Changed, origin, "sslContext", detail);
        }
    }

    /// Sets `[tls]`, and returns its item. `asks` tells whether clients are asked for certificates.
    pub(super) fn set(self, plan: &mut Plan, asks: bool, files: &Files<'_>) -> (Outcome, String) {
        let why = match self.import(plan, asks, files) {
            Ok(detail) => return (Outcome::Changed, detail),
            Err(why) => why,
        };
        plan.set("tls.directory", "tls");
        let mut detail = format!(
            "TLS listeners stay closed: {why}. You can also save the certificate chain and its key \
             in PEM format as tls/tls.crt and tls/tls.key in the broker's working directory."
        );
        if asks {
            plan.set("tls.client_ca", "tls/client-ca.pem");
            detail += " Then save the CAs of client certificates as tls/client-ca.pem.";
        }
        (Outcome::Manual, detail)
    }

    /// Sets nothing unless all stores can be used.
    fn import(self, plan: &mut Plan, asks: bool, files: &Files<'_>) -> Result<String, String> {
        if let Some(why) = self.refusal {
            return Err(why.to_owned());
        }
        let [keys, trust] = self.first.unwrap_or_default();
        let keys = keys.ok_or("the configuration names no key store")?;
        let (path, _) = keys.open(files, isthmus_key_store::identity)?;
        let mut detail = format!("The broker reads the key store {path}.");
        if asks {
            let trust = trust.ok_or("the configuration names no trust store")?;
            let (path, trusted) = trust.open(files, isthmus_key_store::trusted)?;
            let uses = [
                ("tls.client_ca", trusted.authorities),
                ("tls.pinned_client_certificates", trusted.peers),
            ];
            for (key, _) in uses.iter().filter(|(_, certificates)| !certificates.is_empty()) {
                plan.set(key, path.as_str());
            }
            plan.set("tls.trust_store_password", trust.password);
            detail += &format!(" It accepts the client certificates that {path} trusts.");
        }
        plan.set("tls.certificate", path.as_str());
        plan.set("tls.key", path);
        plan.set("tls.key_store_password", keys.password);
        Ok(detail)
    }
}
