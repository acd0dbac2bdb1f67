//! The log of refused clients: one line for each that is refused or disconnected.

use std::future::ready;
use std::sync::Arc;

use crate::common::client::{Client, Manners, batch};
use crate::common::log::Lines;
use crate::common::{Node, Setup, eventually};
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{
    Access, Authenticate, Denied, Login, Peer, Refusal, RefusalKind, Unrestricted,
};
use isthmus_contract::{
    Command, CommandError, Credentials, Publish, Secret, Token, TopologyChange,
};
use isthmus_model::{Action, Resource};

/// May do everything but write to exchanges.
struct ReadOnly;

impl Access for ReadOnly {
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        match (action, resource) {
            (Action::Write, Resource::Exchange(_)) => {
                Err(CommandError::Refused("write access refused".to_owned()).into())
            }
            _ => Ok(()),
        }
    }

    fn check_topic(&mut self, _: Action, _: &str, _: &str) -> Result<(), Denied> {
        Ok(())
    }

    fn writes_everything(&mut self) -> bool {
        false
    }
}

struct RefuseAll;

impl Authenticate for RefuseAll {
    fn login(&self, _: Credentials, _: &Peer) -> Login {
        Box::pin(ready(Err(CommandError::Refused("login refused".to_owned()))))
    }
}

fn read_only() -> Node {
    Setup::granting(|| Box::new(ReadOnly)).start(Arc::new(SimStorage::new(1))).unwrap()
}

fn unrestricted() -> Node {
    Setup::granting(|| Box::new(Unrestricted)).start(Arc::new(SimStorage::new(1))).unwrap()
}

fn publish(token: Token, independent: bool) -> Command {
    let batch = batch("", "q", &[b"body".to_vec()]);
    Command::Publish(Publish { token, batch, transaction: None, independent })
}

fn log_in(user: &str) -> impl FnOnce(Token) -> Command {
    let credentials =
        Credentials::Password { user: user.to_owned(), password: Secret("hunter2".to_owned()) };
    |token| Command::Authenticate { token, credentials }
}

/// Waits until the client's connection has ended, and returns what was logged.
async fn end(mut client: Client, log: &Lines) -> Vec<String> {
    client.wire = tokio::io::duplex(1).0;
    eventually("the connection is over", || client.is_over()).await;
    log.take()
}

fn is_one_with(lines: &[String], parts: &[&str]) -> bool {
    matches!(lines, [line] if parts.iter().all(|part| line.contains(part)))
}

#[tokio::test]
async fn refused_login_is_logged_with_the_name_and_without_the_secret() {
    let log = Lines::record();
    let setup = Setup { authenticate: Arc::new(RefuseAll), ..Setup::default() };
    let node = setup.start(Arc::new(SimStorage::new(1))).unwrap();
    let mut client = Client::unknown(&node.broker, Manners::default());
    client.ask(log_in("anna\nforged line")).await.unwrap_err();
    let lines = end(client, &log).await;
    let parts = ["login refused", "127.0.0.1:1", "\"script\"", "anna\u{fffd}forged", "remedy="];
    assert!(is_one_with(&lines, &parts), "{lines:?}");
    assert!(!lines[0].contains("hunter2"));
}

#[tokio::test]
async fn refused_virtual_host_is_logged_once() {
    let log = Lines::record();
    let node = unrestricted();
    let gives_up = Manners { gives_up: Some("not authorised"), ..Manners::default() };
    for manners in [Manners::default(), gives_up] {
        let mut client = Client::unknown(&node.broker, manners);
        client.ask(log_in("anna")).await.unwrap();
        client.ask(|token| Command::Enter { token, vhost: "nowhere".into() }).await.unwrap_err();
        let lines = end(client, &log).await;
        let parts = ["virtual host refused", "anna", "vhost nowhere not found"];
        assert!(is_one_with(&lines, &parts), "{lines:?}");
    }
}

#[tokio::test]
async fn second_choice_of_virtual_host_leaves_no_line() {
    let log = Lines::record();
    let node = unrestricted();
    let mut client = Client::unknown(&node.broker, Manners::default());
    client.ask(log_in("anna")).await.unwrap();
    client.ask(|token| Command::Enter { token, vhost: "nowhere".into() }).await.unwrap_err();
    client.ask(|token| Command::Enter { token, vhost: "/".into() }).await.unwrap();
    let lines = end(client, &log).await;
    assert!(lines.is_empty(), "{lines:?}");
}

#[tokio::test]
async fn missing_permission_is_logged_while_the_connection_goes_on() {
    let log = Lines::record();
    let node = read_only();
    let mut client = Client::connect(&node.broker).await;
    let parts = ["permission refused", "tester", "vhost=\"/\"", "write access refused"];
    for independent in [false, true] {
        let answer = client.ask(|token| publish(token, independent)).await;
        assert_eq!(answer.is_err(), !independent, "{answer:?}");
        eventually("it is logged", || is_one_with(&log.take(), &parts)).await;
        // A client that does not ask for an answer is not told, but operators are.
        client.send(publish(Token::SILENT, independent)).await;
        eventually("it is logged", || is_one_with(&log.take(), &parts)).await;
    }
    let lines = end(client, &log).await;
    assert!(lines.is_empty(), "{lines:?}");
}

#[tokio::test]
async fn missing_permission_that_ends_the_connection_is_logged_once() {
    let log = Lines::record();
    let node = read_only();
    let manners = Manners { gives_up: Some("not authorised"), ..Manners::default() };
    let mut client = Client::with(&node.broker, manners).await;
    client.ask(|token| publish(token, false)).await.unwrap_err();
    let lines = end(client, &log).await;
    assert!(is_one_with(&lines, &["permission refused", "write access refused"]), "{lines:?}");
}

#[tokio::test]
async fn what_a_protocol_closes_for_is_logged_in_its_words() {
    let log = Lines::record();
    let node = unrestricted();
    let manners = Manners { gives_up: Some("frame too large"), ..Manners::default() };
    let mut client = Client::with(&node.broker, manners).await;
    // Why the broker refused this is for the protocol to tell.
    let change = TopologyChange::LookUpQueue { name: "nowhere".into() };
    client.ask(|token| Command::Topology { token, change }).await.unwrap_err();
    let lines = end(client, &log).await;
    let parts = ["client disconnected", "reason=\"frame too large\""];
    assert!(is_one_with(&lines, &parts), "{lines:?}");
}

#[tokio::test]
async fn connections_that_operators_close_are_logged_and_goodbyes_are_not() {
    let log = Lines::record();
    let node = unrestricted();
    let client = Client::connect(&node.broker).await;
    let lines = end(client, &log).await;
    assert!(lines.is_empty(), "{lines:?}");
    let client = Client::connect(&node.broker).await;
    assert!(node.broker.close_connection(node.broker.connections()[0].id));
    let lines = end(client, &log).await;
    let parts = ["connection closed by the broker", "an operator closed the connection"];
    assert!(is_one_with(&lines, &parts), "{lines:?}");
    let client = Client::connect(&node.broker).await;
    assert!(node.broker.close_revoked(node.broker.connections()[0].id));
    let lines = end(client, &log).await;
    let parts = ["connection closed by the broker", "certificate of the client has been revoked"];
    assert!(is_one_with(&lines, &parts), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn floods_leave_a_few_lines_and_their_number() {
    let log = Lines::record();
    let node = unrestricted();
    let refusals = node.broker.refusals();
    let peer = ([192, 0, 2, 1], 4000).into();
    let refusal = Refusal::new(RefusalKind::Tls, peer, "unknown certificate authority");
    let logged = (0..1000).filter(|_| refusals.log(&refusal)).count();
    assert_eq!((log.take().len(), refusals.total(RefusalKind::Tls)), (logged, 1000));
    assert!(logged < 20);
    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    refusals.log_unlogged();
    let count = format!("count={}", 1000 - logged);
    let lines = log.take();
    assert!(is_one_with(&lines, &["TLS handshake failed", &count]), "{lines:?}");
}
