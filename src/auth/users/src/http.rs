//! Users of an HTTP service, which verifies their passwords and decides what they may do.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use isthmus_auth_http::{Endpoint, Service, Unavailable, Verdict};
use isthmus_broker::{Entering, ExchangeKinds, Limits, Login, Peer, User};
use isthmus_contract::{Credentials, Secret};
use isthmus_model::{Action, ExchangeKind};

use crate::admission::{Admission, LoginClass};
use crate::backend::{self, Attempt, Backend, Refusal, RefusalKind};
use crate::outage::{Availability, Impact, Outage};
use crate::remote::{self, Authority, Failure, FailureKind, Question};
use crate::{CertificateName, SharedDirectory};

/// Concurrent logins. Fewer than the service's requests, which leaves room for permission checks.
const LOGINS_MAX: usize = 16;

/// Authenticates clients by asking an HTTP service.
#[derive(Clone)]
pub struct Http(Arc<Shared>);

struct Shared {
    service: Service,
    directory: SharedDirectory,
    certificate_name: CertificateName,
    cache: Duration,
    admission: Admission,
    exchanges: ArcSwapOption<ExchangeKinds>,
    logins: Availability,
    permissions: Availability,
}

impl Shared {
    async fn ask(
        &self,
        endpoint: Endpoint,
        parameters: &[(&str, &str)],
    ) -> Result<Verdict, Unavailable> {
        let availability =
            if endpoint == Endpoint::User { &self.logins } else { &self.permissions };
        let verdict = availability.watch(self.service.ask(endpoint, parameters)).await;
        match &verdict {
            Ok(_) => availability.answered(),
            Err(error) => availability.failed(&error.to_string()),
        }
        verdict
    }
}

impl Http {
    /// Users of `service`, whose answers a connection keeps for `cache`. Limits are those of `directory`.
    pub fn new(
        service: Service,
        cache: Duration,
        directory: SharedDirectory,
        certificate_name: CertificateName,
    ) -> Http {
        let (admission, exchanges) = (Admission::new(LOGINS_MAX), ArcSwapOption::empty());
        Http(Arc::new(Shared {
            service,
            directory,
            certificate_name,
            cache,
            admission,
            exchanges,
            logins: Availability::default(),
            permissions: Availability::default(),
        }))
    }

    /// Tells it which exchanges are topic exchanges. Until then it takes all for such.
    pub fn set_exchanges(&self, exchanges: ExchangeKinds) {
        self.0.exchanges.store(Some(Arc::new(exchanges)));
    }
}

impl Backend for Http {
    fn name(&self) -> &'static str {
        "http"
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn outage(&self) -> Option<Outage> {
        let Shared { logins, permissions, .. } = &*self.0;
        logins.outage(Impact::Logins).or_else(|| permissions.outage(Impact::Permissions))
    }

    fn log_in(&self, credentials: &Credentials, peer: &Peer, class: LoginClass) -> Attempt {
        let certificate = peer.tls.as_ref().and_then(|tls| tls.certificate.as_ref());
        let (name, password) = match credentials {
            Credentials::Password { user, password } => (Some(&**user), Some(password.clone())),
            Credentials::Anonymous => (None, None),
            Credentials::Certificate => {
                (certificate.and_then(|certificate| self.0.certificate_name.of(certificate)), None)
            }
        };
        let Some(name) = name else {
            return Box::pin(ready(Err(Refusal::unknown("no client certificate names a user"))));
        };
        Box::pin(log_in(Arc::clone(&self.0), name.into(), password, peer.clone(), class))
    }
}

/// Without a password, the client's certificate has been verified.
async fn log_in(
    shared: Arc<Shared>,
    name: Arc<str>,
    password: Option<Secret>,
    peer: Peer,
    class: LoginClass,
) -> Result<Arc<dyn User>, Refusal> {
    let _permit = shared.admission.acquire(class, peer.address.ip()).await;
    let mut parameters = vec![("username", &*name)];
    parameters.extend(password.as_ref().map(|password| ("password", &*password.0)));
    if let Some(target) = &peer.login_target {
        parameters.extend([("vhost", &*target.vhost), ("client_id", &*target.client)]);
    }
    let verdict = shared.ask(Endpoint::User, &parameters).await;
    match verdict {
        Ok(Verdict::Allow(tags)) => {
            Ok(Arc::new(HttpUser(Arc::new(Identity { name, tags, peer, shared }))))
        }
        Ok(Verdict::Deny(why)) => {
            Err(Refusal::unknown(format!("denied by the service {why}").trim_end()))
        }
        Err(error) => Err(Refusal { why: error.to_string(), kind: RefusalKind::Unavailable }),
    }
}

/// A user whom the service has accepted.
struct HttpUser(Arc<Identity>);

struct Identity {
    name: Arc<str>,
    tags: Vec<String>,
    peer: Peer,
    shared: Arc<Shared>,
}

impl User for HttpUser {
    fn name(&self) -> &Arc<str> {
        &self.0.name
    }

    fn tags(&self) -> Vec<String> {
        self.0.tags.clone()
    }

    fn refresh(&self, secret: &str) -> Option<Login> {
        let (shared, name) = (Arc::clone(&self.0.shared), Arc::clone(&self.0.name));
        let (password, class) = (Some(Secret(secret.to_owned())), LoginClass::Messaging);
        let attempt = log_in(shared, Arc::clone(&name), password, self.0.peer.clone(), class);
        Some(Box::pin(async move {
            attempt.await.map_err(|refusal| {
                let error = &refusal.why;
                tracing::info!(user = %name.escape_debug(), %error, "new password refused");
                refusal.error()
            })
        }))
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        remote::enter(
            Arc::clone(&self.0.shared.directory),
            Arc::clone(&self.0),
            Arc::clone(&self.0.name),
            Arc::clone(vhost),
        )
    }

    fn limits(&self, vhost: &str) -> Limits {
        backend::limits(&self.0.shared.directory, &self.0.name, vhost)
    }
}

/// The parameters that name a permission.
fn permission<'a>(action: Action, resource: &'a str, name: &'a str) -> [(&'a str, &'a str); 3] {
    [("resource", resource), ("name", name), ("permission", action.name())]
}

impl Authority for Identity {
    const NAME: &str = "HTTP authorization";

    async fn ask(&self, vhost: &str, client: &str, question: &Question) -> Result<bool, Failure> {
        let (tags, address) =
            (self.tags.join(" "), self.peer.address.ip().to_canonical().to_string());
        let client = self.peer.login_target.as_ref().map_or(client, |target| &*target.client);
        let mut parameters = vec![("username", &*self.name), ("vhost", vhost), ("tags", &*tags)];
        let (endpoint, client_parameter) = match question {
            Question::Vhost => {
                parameters.push(("ip", &address));
                (Endpoint::Vhost, "client_id")
            }
            Question::Resource(action, kind, name) => {
                parameters.extend(permission(*action, kind, name));
                (Endpoint::Resource, "client_id")
            }
            Question::Topic(action, exchange, key) => {
                parameters.extend(permission(*action, "topic", exchange));
                parameters.extend([
                    ("routing_key", &**key),
                    ("variable_map.username", &*self.name),
                    ("variable_map.vhost", vhost),
                ]);
                (Endpoint::Topic, "variable_map.client_id")
            }
        };
        if !client.is_empty() {
            parameters.push((client_parameter, client));
        }
        match self.shared.ask(endpoint, &parameters).await {
            Ok(verdict) => Ok(matches!(verdict, Verdict::Allow(_))),
            Err(error) => Err(Failure { why: error.to_string(), kind: FailureKind::Outage }),
        }
    }

    fn cache_lifetime(&self) -> Duration {
        self.shared.cache
    }

    /// As in RabbitMQ, the service is asked about the routing keys of topic exchanges only. An
    /// exchange that does not exist yet may be one by the time the command takes effect.
    fn knows_topic(&self, vhost: &str, exchange: &str) -> Option<bool> {
        let is_other = || {
            let exchanges = self.shared.exchanges.load();
            let kind = exchanges.as_ref().and_then(|exchanges| exchanges.of(vhost, exchange));
            kind.is_some_and(|kind| kind != ExchangeKind::Topic)
        };
        (exchange.is_empty() || !self.shared.service.checks_topics() || is_other()).then_some(true)
    }
}
