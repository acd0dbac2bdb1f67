//! Filters on bindings are evaluated outside the engine's turns.

use std::cell::Cell;
use std::sync::Arc;

use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Broker, Combining, Driver, Input};
use isthmus_model::binding::SELECTOR;
use isthmus_model::{
    BindingDef, BindingFilter, BindingFilters, Command, Destination, Filtered, Publish, Table,
    TopologyChange, TransactOp, TransactionId, Value,
};

use crate::clients::connect;
use crate::common::Setup;
use crate::common::client::{Client, batch, bodies};

thread_local! {
    /// How often the filter was asked.
    static ASKED: Cell<usize> = const { Cell::new(0) };
}

/// Passes bodies that begin with an odd byte.
#[derive(Debug)]
struct Odd;

impl BindingFilter for Odd {
    fn passes(&self, message: &mut Filtered<'_>) -> bool {
        ASKED.set(ASKED.get() + 1);
        message.batch.body(message.record)[0] % 2 == 1
    }
}

/// Checks that publishes come with verdicts.
struct Checking(Arc<Combining>);

impl Driver for Checking {
    fn submit(&self, input: Input) {
        if let Input::Commands { commands, .. } = &input {
            let lacks =
                |c: &Command| matches!(c, Command::Publish(p) if p.batch.verdicts.get().is_none());
            assert!(!commands.iter().any(lacks));
        }
        self.0.submit(input);
    }

    fn submit_elsewhere(&self, input: Input) {
        self.0.submit_elsewhere(input);
    }
}

#[tokio::test]
async fn connections_transactions_and_clients_in_the_process_bring_their_verdicts() {
    let (mut options, _) = Setup::default().options(Arc::new(SimStorage::new(1)));
    options.filters = BindingFilters(&[(SELECTOR, |_| Ok(Arc::new(Odd)))]);
    let broker =
        Broker::start(options, |engine| Arc::new(Checking(Combining::start(engine)))).unwrap();
    let mut client = Client::connect(&broker).await;
    client.declare("q").await;
    let change = TopologyChange::Bind(BindingDef {
        source: "amq.topic".into(),
        destination: Destination::Queue("q".into()),
        routing_key: "#".into(),
        arguments: Table(vec![(SELECTOR.to_owned(), Value::Null)]),
    });
    client.ask(|token| Command::Topology { token, change }).await.unwrap();
    let pair = |odd: u8| batch("amq.topic", "k", &[vec![odd], vec![odd + 1]]);
    let id = TransactionId(1);
    let transact = |op| move |token| Command::Transact { token, transaction: id, op };
    client.ask(transact(TransactOp::Begin)).await.unwrap();
    for (batch, transaction) in [(pair(1), None), (pair(3), Some(id))] {
        let publish =
            |token| Command::Publish(Publish { token, batch, transaction, independent: false });
        client.ask(publish).await.unwrap();
    }
    client.ask(transact(TransactOp::Commit)).await.unwrap();
    connect(&broker).await.publish(pair(5)).await.unwrap();
    let got = client.take_all("q", 1).await;
    assert_eq!(got.iter().flat_map(bodies).collect::<Vec<_>>(), [[1], [3], [5]]);
    assert_eq!(ASKED.get(), 6, "once for each message");
}
