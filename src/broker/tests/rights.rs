//! What users may not do with two-phase transactions, marks and reserved names.

use std::sync::Arc;

use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Access, Denied};
use isthmus_model::{
    Action, BRIDGE_CLIENT_PREFIX, BindingDef, BranchKey, Command, CommandError, Destination,
    IfOpen, ManageOp, OpenSession, Publish, Reply, Resolution, Resource, Table, Token,
    TopologyChange, TransactOp, TransactionId, TwoPhaseOp, Use, Value, Xid, binding,
};

use crate::common::client::{Client, batch};
use crate::common::{Node, Setup, VHOST};

/// May do everything, but nothing with the exchange `amq.direct`.
struct Almost;

impl Access for Almost {
    fn check(&mut self, _: Action, resource: Resource<'_>) -> Result<(), Denied> {
        match resource {
            Resource::Exchange("amq.direct") => Err(CommandError::Refused("no".into()).into()),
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

async fn connected() -> (Node, Client) {
    let node = Setup::granting(|| Box::new(Almost)).start(Arc::new(SimStorage::new(1))).unwrap();
    let mut client = Client::connect(&node.broker).await;
    client.declare("q").await;
    (node, client)
}

fn xid() -> Xid {
    Xid { format: 1, global: [1].into(), branch: [].into() }
}

#[tokio::test]
async fn a_branch_with_a_forbidden_publish_leaves_nothing() {
    let (_node, mut client) = connected().await;
    let ends = [TwoPhaseOp::Prepare(xid()), TwoPhaseOp::Commit { xid: xid(), one_phase: true }];
    for (op, independent) in ends.into_iter().flat_map(|op| [(op.clone(), false), (op, true)]) {
        let id = TransactionId(1);
        let begin = |token| Command::Transact { token, transaction: id, op: TransactOp::Begin };
        client.ask(begin).await.unwrap();
        for exchange in ["", "amq.direct"] {
            let (batch, transaction) = (batch(exchange, "q", &[vec![1]]), Some(id));
            client
                .ask(|token| Command::Publish(Publish { token, batch, transaction, independent }))
                .await
                .ok();
        }
        let end = TwoPhaseOp::End { transaction: id, xid: xid() };
        client.ask(|token| Command::TwoPhase { token, op: end }).await.unwrap();
        let answer = client.ask(|token| Command::TwoPhase { token, op }).await;
        assert!(matches!(answer, Err(CommandError::Precondition(_))), "{answer:?}");
    }
    let left = client.ask(|token| Command::TwoPhase { token, op: TwoPhaseOp::Recover }).await;
    assert!(matches!(left, Ok(Reply::Xids(xids)) if xids.is_empty()));
    assert!(client.take_all("q", 1).await.is_empty());
}

#[tokio::test]
async fn what_belongs_to_the_broker_or_needs_a_permission_is_refused() {
    let (_node, mut client) = connected().await;
    let bound = |source: &str, argument: &str| BindingDef {
        source: source.into(),
        destination: Destination::Queue("q".into()),
        routing_key: "k".into(),
        arguments: Table(vec![(argument.to_owned(), Value::String("a".into()))]),
    };
    let token = Token(1000);
    let changes = [
        TopologyChange::Check(vec![Use::Queue(Action::Read, "amq.sns.1".into())]),
        TopologyChange::DeleteQueue { name: "amq.sns.1".into(), if_unused: false, if_empty: false },
        TopologyChange::Bind(bound("amq.topic", binding::MARK)),
        TopologyChange::Unbind(bound("amq.topic", binding::MARK)),
        TopologyChange::Bind(bound("amq.direct", binding::SELECTOR)),
        TopologyChange::LookUpBindings(bound("amq.direct", "any")),
        TopologyChange::Check(vec![Use::Topic(Action::Write, "amq.direct".into(), "k".into())]),
    ];
    let branch = BranchKey { vhost: VHOST.into(), user: "other".into(), xid: xid() };
    let others = [
        Command::Manage { token, op: ManageOp::Resolve { branch, resolution: Resolution::Commit } },
        Command::OpenSession(OpenSession {
            token,
            client: format!("{BRIDGE_CLIENT_PREFIX}b").into(),
            clean: true,
            expiry_ms: 0,
            will: None,
            if_open: IfOpen::TakeOver,
        }),
    ];
    let changes = changes.into_iter().map(|change| Command::Topology { token, change });
    for command in changes.chain(others) {
        let asked = format!("{command:?}");
        client.send(command).await;
        assert!(matches!(client.answer_to(token).await, Err(CommandError::Refused(_))), "{asked}");
    }
}
