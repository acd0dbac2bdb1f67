//! Counts the subscriptions that a change makes the reconciler visit.

use isthmus_broker::{Environment, Settings};
use isthmus_core::{Fact, Ledger, LogEntry};
use isthmus_model::{SettingKey, SettingKind, Table, Time, Value};
use tokio::sync::watch;

use super::jobs::{Cause, Jobs, ROUND};
use super::{Changed, causes};
use crate::common::address::{Accounts, arn};
use crate::sns::catalog::{Catalog, Selection};
use crate::sns::subscription::{FILTER_POLICY, Protocol, State, Subscription};
use crate::sns::topic::Topic;

const ACCOUNT: &str = "000000000000";

/// Subscriptions of the topic `big`: more than a round, and more than a block of the settings' history.
const MANY: usize = 1_100;

/// The user `many` has subscribed [`MANY`] queues to the topic `big`. The user `few` has subscribed the
/// first of them to `small`, and the second as the role `ops`, which has the permissions of `boss`.
struct World {
    ledger: Ledger,
    settings: watch::Sender<Settings>,
    catalog: Catalog,
    jobs: Jobs<&'static str>,
    big: Topic,
    small: Topic,
}

fn subscription(topic: &Topic, number: usize, user: &str, assumed: &str) -> Subscription {
    let subscriber = format!(r#"{{"user":"{user}","assumed":{assumed},"is_secure":false}}"#);
    let (id, queue) = (format!("{user}-{number}"), arn("r", ACCOUNT, &format!("q{number}")));
    Subscription::new(&Environment::system(), topic, &id, Protocol::Sqs, &queue, subscriber)
}

fn role() -> (SettingKey, Option<Table>) {
    let table = Table(vec![("user".to_owned(), Value::String("boss".to_owned()))]);
    (SettingKey::of_vhost(SettingKind::Role, "/", "ops"), Some(table))
}

fn permission(user: &str) -> (SettingKey, Option<Table>) {
    (SettingKey::of_vhost(SettingKind::Permission, "/", user), Some(Table::default()))
}

impl World {
    fn new() -> World {
        let topic = |name| Topic::new(&Environment::system(), Topic::key("/", name), "r", ACCOUNT);
        let (settings, source) = watch::channel(Settings::default());
        let (big, small) = (topic("big").expect("valid"), topic("small").expect("valid"));
        let ops = r#"{"vhost":"/","role":"ops","created_ms":0,"session":"s","by":"chained"}"#;
        let few = [subscription(&small, 0, "few", "null"), subscription(&small, 1, "few", ops)];
        let many = (0..MANY).map(|number| subscription(&big, number, "many", "null"));
        let mut all = vec![role()];
        all.extend([&big, &small].map(|one| (one.key.clone(), Some(one.table()))));
        all.extend(many.chain(few).map(|one| (one.key.clone(), Some(one.table()))));
        let (ledger, catalog, jobs) = (Ledger::new(), Catalog::new(source), Jobs::new());
        let mut world = World { ledger, settings, catalog, jobs, big, small };
        world.set(all);
        world.visits();
        world
    }

    fn set(
        &mut self,
        settings: impl IntoIterator<Item = (SettingKey, Option<Table>)>,
    ) -> &mut Self {
        let fact =
            |(key, value): (_, Option<Table>)| Fact::Setting { key, value: value.map(Into::into) };
        let facts = settings.into_iter().map(fact).collect();
        self.ledger.apply(&LogEntry { time: Time(0), facts });
        let before = self.settings.send_replace(self.ledger.settings().clone());
        self.catalog.refresh();
        causes::follow_settings(&mut self.jobs, &before, self.ledger.settings());
        self
    }

    /// Runs all jobs, and returns how many topics and subscriptions they have visited.
    fn visits(&mut self) -> usize {
        let mut visits = 0;
        while !self.jobs.is_empty() {
            visits += self.jobs.next_round(&self.catalog).len();
            self.jobs.end_round();
        }
        visits
    }

    fn redefine_queue(&mut self, name: &str) -> &mut Self {
        let accounts = Accounts::new("/".into(), Vec::new());
        let work = causes::of_queue(&self.catalog, &accounts, &("/".into(), name.into()));
        self.jobs.add(Cause::Queues, work);
        self
    }
}

#[test]
fn a_change_visits_only_the_subscriptions_that_it_concerns() {
    let mut world = World::new();
    let mut big = world.big.clone();
    big.tags.insert("team".to_owned(), "a".to_owned());
    big.attributes.insert("DisplayName".to_owned(), "Big".to_owned());
    assert_eq!(world.set([(big.key.clone(), Some(big.table()))]).visits(), 1);
    big.attributes.insert("SignatureVersion".to_owned(), "2".to_owned());
    assert_eq!(world.set([(big.key.clone(), Some(big.table()))]).visits(), 1 + MANY);

    assert_eq!(world.set([(subscription(&big, 7, "many", "null").key, None)]).visits(), 1);
    for (user, visits) in
        [("nobody", 0), ("few", 2), ("boss", 1), ("chained", 1), ("many", MANY - 1)]
    {
        assert_eq!(world.set([permission(user)]).visits(), visits, "{user}");
    }
    assert_eq!(world.set([role()]).visits(), 1);
    for (queue, visits) in [("other", 0), ("q7", 0), ("q2", 1), ("q0", 2), ("amq.sns.few-0", 1)] {
        assert_eq!(world.redefine_queue(queue).visits(), visits, "{queue}");
    }
}

#[test]
fn small_changes_overtake_a_large_one_which_is_answered_when_it_is_complete() {
    let mut world = World::new();
    world.set([permission("many")]);
    assert_eq!(world.jobs.wait(&Changed::Settings, "permission"), None);
    let new = subscription(&world.small, 5, "few", "null");
    world.set([(new.key.clone(), Some(new.table()))]).redefine_queue("q9");
    assert_eq!(world.jobs.wait(&Changed::Setting(new.key), "subscribe"), None);
    assert_eq!(world.jobs.wait(&Changed::Queues, "queue"), None);

    let mut rounds = Vec::new();
    while !world.jobs.is_empty() {
        assert!(world.jobs.next_round(&world.catalog).len() <= ROUND);
        rounds.push(world.jobs.end_round());
    }
    assert_eq!(rounds[0], ["subscribe", "queue"]);
    assert_eq!(rounds.pop(), Some(vec!["permission"]));
    assert!(rounds.len() >= MANY / ROUND);
}

#[test]
fn changes_of_rights_wait_for_the_first_pass() {
    let mut jobs = Jobs::new();
    jobs.add(Cause::Start, [Selection::All.into()]);
    assert_eq!(jobs.wait(&Changed::Settings, ()), None);
    assert_eq!(jobs.wait(&Changed::Queues, ()), None);
    assert_eq!(jobs.wait(&Changed::Setting(Topic::key("/", "t")), ()), Some(()));
}

#[test]
fn counts_and_expiry_follow_a_subscription() {
    let mut world = World::new();
    let (big, mut one) = (world.big.clone(), subscription(&world.big, 3, "many", "null"));
    one = one.in_state(State::Pending, 100);
    one.attributes.insert(FILTER_POLICY.to_owned(), r#"{"a":[1]}"#.to_owned());
    let catalog = &world.set([(one.key.clone(), Some(one.table()))]).catalog;
    assert_eq!((catalog.counts(&big.key), catalog.filter_count(&big.key)), ([MANY - 1, 1, 0], 1));
    assert_eq!(catalog.expired(101).count(), 0);
    assert_eq!(Vec::from_iter(catalog.expired(3 * 86_400)), [&one.key]);
    let elsewhere = arn("another-region", ACCOUNT, "q3");
    assert!(catalog.of_endpoint(&big, Protocol::Sqs, &elsewhere).is_some());

    let catalog = &world.set([(one.key.clone(), None)]).catalog;
    assert_eq!((catalog.counts(&big.key), catalog.filter_count(&big.key)), ([MANY - 1, 0, 0], 0));
    assert_eq!(catalog.expired(3 * 86_400).count(), 0);
    assert!(catalog.of_endpoint(&big, Protocol::Sqs, &elsewhere).is_none());
}
