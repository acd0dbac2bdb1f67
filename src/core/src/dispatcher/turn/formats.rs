//! What the log cannot hold before every member of the cluster reads its newest format.

use std::sync::Arc;

use isthmus_model::{
    Batch, CommandError, EncodingId, ExchangeDef, NO_TTL, NOT_YET, Record, RecordFlags, SettingKey,
    SettingKind, Table, TtlMs, Value,
};
use isthmus_pattern::Pattern;

use super::Turn;
use crate::codec::LEVELS_MAX;
use crate::fact::exchange_format;
use crate::policy::Policy;
use crate::{FORMAT_3, FORMAT_4, FORMAT_5, FORMAT_6, FormatsHeard, Ledger, LogEntry};

/// About how many bytes a fact about formats has.
const FACT_BYTES: u64 = 16;

/// The longest time to live of a message before.
const TTL_MS_MAX_BEFORE: u64 = u32::MAX as u64 - 1;

/// The variables in patterns of topic permissions.
const VARIABLES: [&str; 5] = ["{username}", "%u", "{vhost}", "{client_id}", "%c"];

/// Whether a message lives longer than the first format can say.
fn is_long(ttl: TtlMs) -> bool {
    ttl.get().is_some_and(|ms| ms > TTL_MS_MAX_BEFORE)
}

/// A batch as the log can hold it. In its first format, messages that live for more than 49 days do not
/// expire: keeping one too long loses nothing.
#[inline]
pub(crate) fn storable(ledger: &Ledger, batch: Arc<Batch>) -> Arc<Batch> {
    if ledger.format() >= FORMAT_3 || !batch.records.iter().any(|record| is_long(record.ttl_ms)) {
        return batch;
    }
    let mut batch = Arc::unwrap_or_clone(batch);
    for record in batch.records.iter_mut().filter(|record| is_long(record.ttl_ms)) {
        record.ttl_ms = NO_TTL;
    }
    Arc::new(batch)
}

/// Refuses what needs leases, or attributes of queues, while some members of the cluster do not read them.
pub(crate) fn check_leases(ledger: &Ledger) -> Result<(), CommandError> {
    check_newest(ledger, "delays and visibility timeouts of messages")
}

/// Refuses `what` while some members of the cluster do not read it.
pub(crate) fn check_newest(ledger: &Ledger, what: &str) -> Result<(), CommandError> {
    check_format(ledger, FORMAT_3, what)
}

/// Refuses `what` until the log is in `format`.
pub(crate) fn check_format(ledger: &Ledger, format: u32, what: &str) -> Result<(), CommandError> {
    if ledger.format() >= format {
        return Ok(());
    }
    Err(CommandError::FeatureNeedsUpgrade(format!("{what} cannot be stored yet: {NOT_YET}")))
}

/// Refuses messages for the log whose properties some members of the cluster cannot read yet.
#[inline]
pub(crate) fn check_encoding(ledger: &Ledger, batch: &Batch) -> Result<(), CommandError> {
    let is_logged =
        |r: &Record| r.flags.has(RecordFlags::DURABLE) || r.flags.has(RecordFlags::RETAIN);
    if ledger.format() < FORMAT_3
        && matches!(batch.encoding, EncodingId::AWS | EncodingId::AMQP_1_0 | EncodingId::OPENWIRE)
        && batch.records.iter().any(is_logged)
    {
        return check_newest(ledger, "durable messages of this protocol");
    }
    Ok(())
}

/// Refuses a durable exchange of a type that some members of the cluster do not read yet.
pub(crate) fn check_exchange(ledger: &Ledger, def: &ExchangeDef) -> Result<(), CommandError> {
    if !def.durable {
        return Ok(());
    }
    let what = format!("exchanges of the type {}", def.kind.name());
    check_format(ledger, exchange_format(def.kind), &what)
}

/// Refuses a setting of a kind that some members of the cluster do not read yet.
pub(crate) fn check_kind(ledger: &Ledger, kind: SettingKind) -> Result<(), CommandError> {
    let what = match kind {
        SettingKind::Behaviour => return check_format(ledger, FORMAT_4, "behaviour flags"),
        SettingKind::PlatformApplication | SettingKind::PlatformEndpoint | SettingKind::Sms => {
            return check_format(ledger, FORMAT_4, "settings of SMS and mobile push");
        }
        SettingKind::ShardMap
        | SettingKind::DataStream
        | SettingKind::KinesisAccount
        | SettingKind::DeliveryStream
        | SettingKind::TableSchema
        | SettingKind::Progress => {
            return check_format(ledger, FORMAT_4, "settings of Kinesis and Firehose");
        }
        SettingKind::VhostProperties => "properties of virtual hosts",
        SettingKind::GlobalParameter => "global parameters",
        SettingKind::ComponentParameter => "parameters",
        SettingKind::KeyRing => "the key ring",
        SettingKind::AccessKey => "access keys",
        SettingKind::Topic | SettingKind::Subscription => "topics and subscriptions of SNS",
        SettingKind::IdentityPolicy | SettingKind::Role => "IAM policies and roles",
        _ => return Ok(()),
    };
    if ledger.format() >= FORMAT_3 {
        return Ok(());
    }
    Err(CommandError::DefinitionNeedsUpgrade(format!("{what} cannot be stored yet: {NOT_YET}")))
}

/// Refuses a password hash that some members of the cluster do not read yet. If one of them led, the
/// user would not exist.
pub(crate) fn check_password_hash(ledger: &Ledger, user: &Table) -> Result<(), CommandError> {
    let algorithm = user.get("hashing_algorithm").and_then(Value::as_str).unwrap_or_default();
    if algorithm.starts_with("mosquitto_") || algorithm.starts_with("artemis_") {
        return check_format(ledger, FORMAT_4, "password hashes of Mosquitto and Artemis");
    }
    Ok(())
}

/// Refuses a SQL query that some members of the cluster do not read yet. If one of them led, it would
/// delete the query's state.
pub(crate) fn check_query(
    ledger: &Ledger,
    key: &SettingKey,
    parameter: &Table,
) -> Result<(), CommandError> {
    match (key.component_and_name(), parameter.get("value")) {
        (Some(("query", _)), Some(Value::Map(query))) if query.get("semantics").is_some() => {
            check_format(ledger, FORMAT_5, "the semantics of a query")
        }
        _ => Ok(()),
    }
}

/// Refuses a policy that some members of the cluster do not read yet. If one of them led, nothing
/// of the policy would apply: no limit, and no dead-letter exchange.
pub(crate) fn check_policy(
    ledger: &Ledger,
    kind: SettingKind,
    policy: &Policy,
) -> Result<(), CommandError> {
    let format = match (policy.needs_format_5, policy.needs_format_4()) {
        _ if policy.needs_format_6() => FORMAT_6,
        (true, _) => FORMAT_5,
        (_, true) => FORMAT_4,
        _ => FORMAT_3,
    };
    if ledger.format() >= format || format == FORMAT_3 && policy.is_of_first_format(kind) {
        return Ok(());
    }
    Err(CommandError::DefinitionNeedsUpgrade(format!(
        "this policy cannot be stored yet: {NOT_YET}"
    )))
}

impl Turn {
    /// Whether the log may hold attributes of queues, and marks and added headers of messages.
    #[inline]
    pub(crate) fn logs_attributes(&self) -> bool {
        self.format >= FORMAT_3
    }

    pub(crate) fn logs_watermarks(&self) -> bool {
        self.format >= FORMAT_6
    }

    pub(crate) fn logs_retained_publishers(&self) -> bool {
        self.format >= FORMAT_6
    }

    /// Whether the log can refer to a retained message ([`Fact::Recall`](crate::Fact::Recall)).
    pub(crate) fn logs_recalls(&self) -> bool {
        self.format >= FORMAT_6
    }

    pub(crate) fn logs_fan_outs(&self) -> bool {
        self.format >= FORMAT_5
    }

    /// # Panics
    /// If a member could not read the entry. Once committed, it would stop that member for good.
    pub(crate) fn assert_readable(&self, entry: &LogEntry) {
        for fact in &entry.facts {
            let (needed, kind) = (fact.format(), std::mem::discriminant(fact));
            assert!(needed <= self.format, "{kind:?} needs format {needed}, not {}", self.format);
        }
    }

    /// See [`crate::Dispatcher::agree_on_format`].
    pub(crate) fn agree_on_format(&mut self, ledger: &Ledger, heard: &FormatsHeard) {
        let deferred = ledger.deferred_term_facts(self.options.salt(self.term));
        for fact in ledger.next_format(heard).into_iter().chain(deferred) {
            self.proposals.add(fact, FACT_BYTES);
        }
    }
}

/// Refuses permissions with patterns that some members of the cluster do not read yet. If one of them
/// led, the user could do nothing at all.
pub(crate) fn check_permission(
    ledger: &Ledger,
    kind: SettingKind,
    permission: &Table,
) -> Result<(), CommandError> {
    let is_translated = |text: &str| {
        !Pattern::is_plain(text) && Pattern::new(text).is_ok_and(|it| it.is_translated())
    };
    let what = if ledger.format() < FORMAT_6 && has_pattern(kind, permission, is_translated) {
        "permissions with PCRE's syntax for character classes or quotes"
    } else if ledger.format() < FORMAT_6
        && kind == SettingKind::Permission
        && ["publish", "subscribe"].iter().any(|field| permission.get(field).is_some())
    {
        "permissions with MQTT topic filters"
    } else if ledger.format() < FORMAT_3
        && has_pattern(kind, permission, |it| !Pattern::is_plain(it))
    {
        "permissions with look-around or back-references"
    } else {
        return Ok(());
    };
    Err(CommandError::DefinitionNeedsUpgrade(format!("{what} cannot be stored yet: {NOT_YET}")))
}

fn has_pattern(kind: SettingKind, permission: &Table, test: impl Fn(&str) -> bool) -> bool {
    permission.0.iter().any(|(_, value)| match value {
        // The patterns for one exchange. What is filled in is escaped: a letter does as well.
        Value::Map(patterns) if kind == SettingKind::TopicPermission => {
            patterns.0.iter().filter_map(|(_, pattern)| pattern.as_str()).any(|pattern| {
                let fill = |text: String, variable: &&str| text.replace(*variable, "x");
                test(&VARIABLES.iter().fold(pattern.to_owned(), fill))
            })
        }
        value => value.as_str().is_some_and(&test),
    })
}

/// Refuses values that are nested too deeply to be read back from the log.
pub(crate) fn check_nesting(arguments: &Table) -> Result<(), CommandError> {
    if arguments.nests_deeper_than(LEVELS_MAX) {
        return Err(CommandError::Invalid(format!(
            "values are nested more than {LEVELS_MAX} levels deep"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use isthmus_model::Time;

    use super::*;
    use crate::LogEntry;
    use crate::testing::batch;

    #[test]
    fn the_first_format_holds_no_long_times_to_live() {
        let mut ledger = Ledger::new();
        let mut long = (*batch(3, 8)).clone();
        long.records[1].ttl_ms = TtlMs::new(TTL_MS_MAX_BEFORE);
        long.records[2].ttl_ms = TtlMs::new(TTL_MS_MAX_BEFORE + 1);
        let long = Arc::new(long);
        let stored = storable(&ledger, Arc::clone(&long));
        let ttls: Vec<_> = stored.records.iter().map(|record| record.ttl_ms).collect();
        assert_eq!(ttls, [NO_TTL, TtlMs::new(TTL_MS_MAX_BEFORE), NO_TTL]);
        let kind = SettingKind::GlobalParameter;
        let refused = check_kind(&ledger, kind).expect_err("refused").to_string();
        assert!(refused.ends_with(NOT_YET), "{refused}");
        let facts = ledger.newest_format().into_iter().collect();
        ledger.apply(&LogEntry { time: Time(0), facts });
        assert!(Arc::ptr_eq(&storable(&ledger, Arc::clone(&long)), &long));
        assert_eq!(check_kind(&ledger, kind), Ok(()));
    }

    #[test]
    fn new_exchange_types_are_stored_from_format_4_on() {
        let mut ledger = Ledger::new();
        let random = |durable| ExchangeDef {
            name: "dice".into(),
            kind: isthmus_model::ExchangeKind::Random,
            durable,
            auto_delete: false,
            internal: false,
            delayed: false,
            arguments: Table::default(),
        };
        assert_eq!(check_exchange(&ledger, &random(false)), Ok(()));
        let refused = check_exchange(&ledger, &random(true)).expect_err("refused").to_string();
        assert!(refused.ends_with(NOT_YET), "{refused}");
        let facts = ledger.newest_format().into_iter().collect();
        ledger.apply(&LogEntry { time: Time(0), facts });
        assert_eq!(check_exchange(&ledger, &random(true)), Ok(()));
    }

    #[test]
    fn the_first_format_holds_permissions_that_older_members_read() {
        let mut ledger = Ledger::new();
        let table = |fields: [(&str, &str); 2]| {
            let field =
                |(name, value): (&str, &str)| (name.to_owned(), Value::String(value.into()));
            Table(fields.map(field).into())
        };
        let own = |read| (SettingKind::Permission, table([("write", ".*"), ("read", read)]));
        let topic = |read| {
            let patterns = Value::Map(table([("write", ".*"), ("read", read)]));
            (SettingKind::TopicPermission, Table(vec![("amq.topic".to_owned(), patterns)]))
        };
        for (kind, permission) in
            [own(""), own("^(a|b-)"), topic("^{username}\\.%c"), topic("^{vhost}-{client_id}$")]
        {
            assert_eq!(check_permission(&ledger, kind, &permission), Ok(()), "{permission:?}");
        }
        let new = [own("^(?!amq\\.)"), own("^(a)\\1"), topic("^(?!{username})")];
        for (kind, permission) in &new {
            let refused = check_permission(&ledger, *kind, permission).expect_err("refused");
            assert!(refused.to_string().ends_with(NOT_YET), "{refused}");
        }
        let facts = ledger.newest_format().into_iter().collect();
        ledger.apply(&LogEntry { time: Time(0), facts });
        for (kind, permission) in &new {
            assert_eq!(check_permission(&ledger, *kind, permission), Ok(()));
        }
    }

    #[test]
    fn the_first_format_holds_policies_that_older_members_read() {
        let mut ledger = Ledger::new();
        let parse = |kind, pattern: &str, key: &str, value| {
            let definition = Value::Map(Table(vec![(key.to_owned(), value)]));
            let pattern = Value::String(pattern.to_owned());
            let policy = [("pattern", pattern), ("definition", definition)];
            let policy = policy.map(|(name, value)| (name.to_owned(), value));
            Policy::parse(kind, &Table(policy.into())).expect("a policy")
        };
        let (ttl, long) = (Value::Int(i64::from(u32::MAX)), Value::Int(1 << 32));
        let overflow = || Value::String("reject-publish".to_owned());
        let (own, operator) = (SettingKind::Policy, SettingKind::OperatorPolicy);
        let old = [(own, "^a", "message-ttl", ttl), (own, "^a", "overflow", overflow())];
        for (kind, pattern, key, value) in old {
            let policy = parse(kind, pattern, key, value);
            assert_eq!(check_policy(&ledger, kind, &policy), Ok(()), "{key}");
        }
        let new = [
            (own, "^a", "expires", long),
            (own, "^a", "delivery-limit", Value::Int(-1)),
            (own, "^(?!a)", "max-length", Value::Int(1)),
            (operator, "^a", "overflow", overflow()),
        ];
        let new = new.map(|(kind, pattern, key, value)| (kind, parse(kind, pattern, key, value)));
        for (kind, policy) in &new {
            let refused = check_policy(&ledger, *kind, policy).expect_err("refused").to_string();
            assert!(refused.ends_with(NOT_YET), "{refused}");
        }
        let facts = ledger.newest_format().into_iter().collect();
        ledger.apply(&LogEntry { time: Time(0), facts });
        for (kind, policy) in &new {
            assert_eq!(check_policy(&ledger, *kind, policy), Ok(()));
        }
    }
}
