//! Names of queues in requests and answers: URLs, ARNs, and the accounts in them.
//!
//! An account is a virtual host. The first one is `000000000000`, as with emulators; every other
//! has the number that the configuration gives it, or one that is made of its name.

use std::borrow::Cow;
use std::sync::Arc;

use blake2::{Blake2s256, Digest};
use dashmap::DashMap;
use isthmus_broker::Broker;
pub use isthmus_iam::is_account;
use isthmus_model::CommandError;

use crate::common::error::Error;
use crate::common::form::{Plus, decoded};
use crate::common::signature::encode;

/// The account of the default virtual host, unless it has another.
const FIRST_ACCOUNT: &str = "000000000000";

/// A queue as a request names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address<'a> {
    /// The account, if it names one.
    pub(crate) account: Option<Cow<'a, str>>,
    /// The queue's name.
    pub(crate) name: Cow<'a, str>,
}

impl<'a> Address<'a> {
    /// The queue of a URL. Its host does not matter, and whatever emulators give out is read:
    /// `/ACCOUNT/NAME`, `/queue/NAME`, `/queue/REGION/ACCOUNT/NAME`, and a bare name.
    pub(crate) fn of_url(url: &'a str) -> Option<Address<'a>> {
        let path = match url.split_once("://") {
            Some((_, rest)) => rest.split_once('/')?.1,
            None => url,
        };
        Address::of_path(path.split('?').next().unwrap_or_default())
    }

    /// The queue of a request's path.
    pub(crate) fn of_path(path: &'a str) -> Option<Address<'a>> {
        let mut parts = path.rsplit('/').filter(|part| !part.is_empty());
        let name = decoded(parts.next()?, Plus::Plus).ok()?;
        let account = parts.next().filter(|part| is_account(part)).map(Cow::Borrowed);
        Some(Address { account, name })
    }

    /// The queue of an ARN: `arn:aws:sqs:REGION:ACCOUNT:NAME`.
    pub(crate) fn of_arn(arn: &'a str) -> Option<Address<'a>> {
        let mut parts = arn.splitn(6, ':');
        let is_queue = parts.next() == Some("arn")
            && parts.next().is_some_and(|partition| partition.starts_with("aws"))
            && parts.next() == Some("sqs");
        let (_region, account, name) = (parts.next()?, parts.next()?, parts.next()?);
        let is_valid = is_queue && is_account(account) && !name.is_empty();
        is_valid.then(|| Address { account: Some(account.into()), name: name.into() })
    }
}

/// The ARN of a queue.
pub(crate) fn arn(region: &str, account: &str, name: &str) -> String {
    format!("arn:aws:sqs:{region}:{account}:{name}")
}

/// The URL of a queue. `base` is like `http://127.0.0.1:4566`.
pub(crate) fn url(base: &str, account: &str, name: &str) -> String {
    let mut url = format!("{base}/{account}/");
    encode(&mut url, name.as_bytes());
    url
}

/// Which virtual host each account is.
#[derive(Debug)]
pub(crate) struct Accounts {
    default_vhost: Arc<str>,
    /// Those that the configuration names.
    set: Vec<(String, Arc<str>)>,
    /// Those that requests have named.
    found: DashMap<String, Arc<str>>,
}

impl Accounts {
    pub(crate) fn new(default_vhost: Arc<str>, set: Vec<(String, Arc<str>)>) -> Accounts {
        Accounts { default_vhost, set, found: DashMap::new() }
    }

    pub(crate) fn default_vhost(&self) -> &Arc<str> {
        &self.default_vhost
    }

    /// The account of a virtual host.
    pub(crate) fn of(&self, vhost: &str) -> Cow<'_, str> {
        if let Some((account, _)) = self.set.iter().find(|(_, name)| **name == *vhost) {
            return Cow::Borrowed(account);
        }
        // The configuration may give its number to another one.
        let is_free = self.set.iter().all(|(account, _)| account != FIRST_ACCOUNT);
        if *vhost == *self.default_vhost && is_free {
            return Cow::Borrowed(FIRST_ACCOUNT);
        }
        let hash = Blake2s256::digest(vhost.as_bytes());
        let number = hash.iter().take(8).fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        // 0 is the first account.
        let number = number % (10_u64.pow(12) - 1) + 1;
        Cow::Owned(format!("{number:012}"))
    }

    /// The virtual host of an account.
    ///
    /// # Errors
    /// If there is none, or this node does not lead.
    pub(crate) async fn vhost(&self, broker: &Broker, account: &str) -> Result<Arc<str>, Error> {
        if let Some((_, vhost)) = self.set.iter().find(|(number, _)| number == account) {
            return Ok(Arc::clone(vhost));
        }
        if *account == *self.of(&self.default_vhost) {
            return Ok(Arc::clone(&self.default_vhost));
        }
        // One that was deleted is refused by whoever enters it.
        if let Some(vhost) = self.found.get(account) {
            return Ok(Arc::clone(&vhost));
        }
        let vhosts = vhosts(broker).await.ok_or(CommandError::NotLeader)?;
        let vhost = vhosts.into_iter().find(|vhost| *self.of(vhost) == *account);
        let vhost = vhost.ok_or_else(Error::no_queue)?;
        self.found.insert(account.to_owned(), Arc::clone(&vhost));
        Ok(vhost)
    }
}

/// Every virtual host, in order; `None` if this node does not lead.
pub(crate) async fn vhosts(broker: &Broker) -> Option<Vec<Arc<str>>> {
    broker
        .inspect(|leader| leader.dispatcher().topology().vhosts().into_iter().cloned().collect())
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(account: Option<&'static str>, name: &'static str) -> Option<Address<'static>> {
        Some(Address { account: account.map(Cow::Borrowed), name: name.into() })
    }

    #[test]
    fn urls_of_all_emulators_are_read() {
        const ACCOUNT: Option<&str> = Some("123456789012");
        for (url, expected) in [
            ("http://127.0.0.1:4566/123456789012/a-b", address(ACCOUNT, "a-b")),
            ("https://sqs.eu-west-1.amazonaws.com/123456789012/a.fifo", address(ACCOUNT, "a.fifo")),
            ("http://localhost:9324/queue/a", address(None, "a")),
            ("http://localhost:4566/queue/eu-west-1/123456789012/a", address(ACCOUNT, "a")),
            ("/123456789012/a", address(ACCOUNT, "a")),
            ("a", address(None, "a")),
            ("http://h/123456789012/a%2Fb%20c?x", address(ACCOUNT, "a/b c")),
            ("http://h", None),
            ("http://h/", None),
            ("", None),
        ] {
            assert_eq!(Address::of_url(url), expected, "{url}");
        }
        assert_eq!(url("http://h", "123456789012", "a/b c"), "http://h/123456789012/a%2Fb%20c");
    }

    #[test]
    fn arns_are_read() {
        let arn = arn("eu-west-1", "123456789012", "a");
        assert_eq!(Address::of_arn(&arn), address(Some("123456789012"), "a"));
        for other in
            ["dummy", "arn:aws:sns:r:123456789012:a", "arn:aws:sqs:r:1:a", "arn:aws:sqs:r:a"]
        {
            assert_eq!(Address::of_arn(other), None, "{other}");
        }
    }

    #[test]
    fn accounts_of_virtual_hosts_stay_the_same() {
        let set = vec![("111111111111".to_owned(), Arc::from("set"))];
        let accounts = Accounts::new("/".into(), set);
        let found = ["/", "set", "things"].map(|vhost| accounts.of(vhost).into_owned());
        assert_eq!(found[..2], [FIRST_ACCOUNT, "111111111111"]);
        assert!(is_account(&found[2]), "{found:?}");
        // It is in the URLs that clients keep.
        assert_eq!(found[2], "686065643033");
    }

    #[test]
    fn no_two_virtual_hosts_have_the_same_account() {
        let accounts = Accounts::new("/".into(), vec![(FIRST_ACCOUNT.to_owned(), "set".into())]);
        assert_eq!(accounts.of("set"), FIRST_ACCOUNT);
        assert_ne!(accounts.of("/"), FIRST_ACCOUNT);
    }
}
