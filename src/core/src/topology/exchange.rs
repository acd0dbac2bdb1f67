//! One exchange: what was declared, what is bound to it, and how it routes.

use std::sync::Arc;

use isthmus_model::federation::{HopLimit, RECEIVED_FROM};
use isthmus_model::shards::{ShardRoutes, hash_key};
use isthmus_model::{BindingDef, Creator, ExchangeDef, ExchangeKind, Table};

use super::bindings::{Binding, Bindings};
use super::by_text::ByText;
use super::hash::{self, Hash, HashOn, HashRoutes};
use super::headers::HeaderRoutes;
use super::rule::Rule;
use super::slots::{self, Slots};
use super::targets::{Reached, Target, Targets};
use super::trie::{self, Trie, WORDS_MAX};
use super::{Message, TopologyError, headers};
use crate::dedup::DedupOptions;

/// An exchange and what is bound to it.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    pub(super) def: Arc<ExchangeDef>,
    /// Where a message goes that follows no binding, as declared.
    declared_alternate: Option<Arc<str>>,
    /// The same, as a policy says where nothing is declared.
    pub(super) policy_alternate: Option<Arc<str>>,
    /// The stored shards of a super stream. Only the leader has them.
    pub(super) shards: Option<Arc<ShardRoutes>>,
    /// If messages that were seen before are not to be routed.
    pub(super) dedup: Option<Arc<DedupOptions>>,
    /// Of which it is the source.
    pub(super) outbound: Bindings,
    /// Of which it is the destination.
    pub(super) inbound: Bindings,
    /// Whether only the broker itself sends through it.
    pub(super) is_own: bool,
    /// Whether it is in the log. A non-durable exchange can be, too.
    pub(super) is_stored: bool,
    pub(super) creator: Creator,
    routes: Routes,
}

/// The outbound bindings, arranged for the question that the exchange's kind asks.
#[derive(Clone, Debug)]
enum Routes {
    /// The default exchange's: every queue by its name.
    Implicit,
    Direct(ByText<Targets>),
    Fanout(Targets),
    /// A fanout exchange of a federation link.
    Upstream(Arc<HopLimit>, Targets),
    Topic(Trie),
    Headers(HeaderRoutes),
    Hash(HashOn, HashRoutes),
    Modulus(Slots),
    Random(Slots),
}

impl Exchange {
    /// An exchange without bindings. Arguments that [`check_declaration`] would refuse mean
    /// nothing: it is not asked about what is in the log.
    pub(super) fn new(def: ExchangeDef) -> Exchange {
        let routes = match def.kind {
            _ if def.name.is_empty() => Routes::Implicit,
            ExchangeKind::Direct => Routes::Direct(ByText::default()),
            ExchangeKind::Fanout if def.internal => match HopLimit::of(&def.arguments) {
                Some(limit) => Routes::Upstream(Arc::new(limit), Targets::default()),
                None => Routes::Fanout(Targets::default()),
            },
            ExchangeKind::Fanout | ExchangeKind::Deduplication | ExchangeKind::JmsTopic => {
                Routes::Fanout(Targets::default())
            }
            ExchangeKind::Topic => Routes::Topic(Trie::default()),
            ExchangeKind::Headers => Routes::Headers(HeaderRoutes::default()),
            ExchangeKind::ModulusHash => Routes::Modulus(Slots::default()),
            ExchangeKind::Random | ExchangeKind::LocalRandom => Routes::Random(Slots::default()),
            ExchangeKind::ConsistentHash => {
                let on = HashOn::of(&def).unwrap_or(HashOn::RoutingKey);
                Routes::Hash(on, HashRoutes::default())
            }
        };
        Exchange {
            dedup: DedupOptions::of_exchange(&def).ok().flatten().map(Arc::new),
            policy_alternate: None,
            shards: None,
            declared_alternate: def
                .arguments
                .get("alternate-exchange")
                .and_then(|value| value.as_str())
                .map(Arc::from),
            is_own: isthmus_model::presence::carries_events(&def.name),
            is_stored: def.durable,
            creator: Creator::Client,
            def: Arc::new(def),
            outbound: Bindings::default(),
            inbound: Bindings::default(),
            routes,
        }
    }

    /// The topic exchange by which the broker tells of itself. It is made anew with each term: it
    /// is not in the log.
    pub(super) fn own(name: &str) -> Exchange {
        let def = ExchangeDef {
            name: name.into(),
            kind: ExchangeKind::Topic,
            durable: false,
            auto_delete: false,
            internal: true,
            delayed: false,
            arguments: Table::default(),
        };
        Exchange { is_own: true, ..Exchange::new(def) }
    }

    /// Where a message goes that follows no binding.
    pub(super) fn alternate(&self) -> Option<&Arc<str>> {
        self.declared_alternate.as_ref().or(self.policy_alternate.as_ref())
    }

    /// The exchanges that every virtual host has from its start.
    pub(super) fn predeclared() -> impl Iterator<Item = Exchange> {
        [
            ("", ExchangeKind::Direct),
            ("amq.direct", ExchangeKind::Direct),
            ("amq.fanout", ExchangeKind::Fanout),
            ("amq.headers", ExchangeKind::Headers),
            ("amq.match", ExchangeKind::Headers),
            ("amq.topic", ExchangeKind::Topic),
        ]
        .into_iter()
        .map(|(name, kind)| {
            Exchange::new(ExchangeDef {
                name: name.into(),
                kind,
                durable: true,
                auto_delete: false,
                internal: false,
                delayed: false,
                arguments: Table::default(),
            })
        })
    }

    /// Whether this exchange can route by a binding such as `def`.
    pub(super) fn check(&self, def: &BindingDef) -> Result<(), TopologyError> {
        match &self.routes {
            Routes::Implicit => Err(TopologyError::DefaultExchange),
            Routes::Random(_) if self.def.kind == ExchangeKind::LocalRandom => {
                slots::check_local(def)
            }
            Routes::Direct(_)
            | Routes::Fanout(_)
            | Routes::Upstream(..)
            | Routes::Modulus(_)
            | Routes::Random(_) => Ok(()),
            Routes::Topic(_) => match trie::words(&def.routing_key) {
                words if words > WORDS_MAX => Err(TopologyError::TooManyWords { words }),
                _ => Ok(()),
            },
            Routes::Headers(_) => headers::check(&def.arguments),
            Routes::Hash(..) => hash::weight(&def.routing_key).map(drop),
        }
    }

    /// `target`, behind the rule of its binding if that has one.
    fn with_rule(&self, binding: &Arc<Binding>, target: &Target) -> Target {
        let rule = Rule::of(self.def.kind, binding, target).filter(|_| !self.def.kind.picks_one());
        rule.map_or_else(|| target.clone(), |rule| Target::Rule(Arc::new(rule)))
    }

    /// Adds `binding`, which was checked and is not there yet, to `target`.
    pub(super) fn add(&mut self, binding: &Arc<Binding>, target: &Target) {
        let target = &self.with_rule(binding, target);
        let def = &binding.def;
        match &mut self.routes {
            Routes::Implicit => unreachable!("the default exchange's bindings are refused"),
            Routes::Direct(by_key) => match by_key.get_mut(&def.routing_key) {
                Some(targets) => targets.add(target),
                None => {
                    let mut targets = Targets::default();
                    targets.add(target);
                    by_key.insert(def.routing_key.clone(), targets);
                }
            },
            Routes::Fanout(targets) | Routes::Upstream(_, targets) => targets.add(target),
            Routes::Topic(trie) => trie.add(&def.routing_key, target),
            Routes::Headers(routes) => routes.add(&def.arguments, target),
            Routes::Hash(_, routes) => routes.add(def, target),
            Routes::Modulus(slots) | Routes::Random(slots) => slots.add(binding, target),
        }
        self.outbound.insert(binding.clone());
    }

    /// Removes `binding`, which is there, and leads to `target`.
    pub(super) fn remove(&mut self, binding: &Arc<Binding>, target: &Target) {
        let target = &self.with_rule(binding, target);
        let def = &binding.def;
        match &mut self.routes {
            Routes::Implicit => unreachable!("the default exchange's bindings are refused"),
            Routes::Direct(by_key) => {
                let targets = by_key.get_mut(&def.routing_key).expect("the binding was added");
                targets.remove(target);
                if targets.is_empty() {
                    by_key.remove(&def.routing_key);
                }
            }
            Routes::Fanout(targets) | Routes::Upstream(_, targets) => targets.remove(target),
            Routes::Topic(trie) => trie.remove(&def.routing_key, target),
            Routes::Headers(routes) => routes.remove(&def.arguments, target),
            Routes::Hash(_, routes) => routes.remove(def, target),
            Routes::Modulus(slots) | Routes::Random(slots) => slots.remove(binding),
        }
        let was_there = self.outbound.remove(binding);
        assert!(was_there, "a binding is listed as long as it routes");
    }

    /// Adds what a message follows from here.
    ///
    /// The default exchange has no bindings; its queues are its virtual host's to find.
    pub(super) fn reach<'t>(&'t self, message: &mut Message<'_>, reached: &mut Reached<'t, '_>) {
        match &self.routes {
            Routes::Implicit => {}
            Routes::Direct(by_key) => {
                let before = reached.queues.len();
                for key in message.keys {
                    if let Some(targets) = by_key.get(key) {
                        targets.reach(reached);
                    }
                }
                // Unless its key names a shard, it is a partition key.
                if let Some(shards) = &self.shards
                    && !reached.queues[before..].iter().any(|id| shards.contains(*id))
                    && let Some(owner) =
                        message.keys.first().and_then(|k| shards.owner(hash_key(k)))
                {
                    reached.queues.push(owner.id);
                    reached.any = true;
                }
            }
            Routes::Fanout(targets) => targets.reach(reached),
            Routes::Upstream(limit, targets) => {
                if limit.allows(message.headers().get(RECEIVED_FROM)) {
                    targets.reach(reached);
                }
            }
            Routes::Topic(trie) => message.keys.iter().for_each(|key| trie.reach(key, reached)),
            Routes::Headers(routes) => routes.reach(message.headers(), reached),
            Routes::Modulus(routes) => routes.reach(slots::phash2(message.keys).into(), reached),
            Routes::Random(routes) => {
                routes.reach(hash::random_draw(&self.def.name, message.properties.seed()), reached);
            }
            Routes::Hash(on, routes) => {
                let hash = match on {
                    // Of several keys only the message's own counts: it goes to one place.
                    HashOn::RoutingKey => {
                        Hash::of(message.keys.first().copied().unwrap_or_default().as_bytes())
                    }
                    HashOn::Header(name) => Hash::of_header(message.headers(), name),
                    HashOn::Property(name) => {
                        let value = message.properties.property(name).unwrap_or_default();
                        Hash::of(value.as_bytes())
                    }
                };
                routes.reach(hash, reached);
            }
        }
        if !reached.rules.is_empty() {
            for rule in std::mem::take(&mut reached.rules) {
                if rule.covers(message.keys) && message.properties.follows(rule) {
                    reached.add(&rule.target);
                }
            }
        }
    }

    /// Whether this is the default exchange.
    pub(super) fn is_default(&self) -> bool {
        matches!(self.routes, Routes::Implicit)
    }
}

/// Refuses a declaration whose arguments do not make sense for its kind.
pub(super) fn check_declaration(def: &ExchangeDef) -> Result<(), TopologyError> {
    if def.kind == ExchangeKind::ConsistentHash {
        HashOn::of(def)?;
    }
    let dedup = DedupOptions::of_exchange(def);
    dedup.map(drop).map_err(|why| TopologyError::InvalidArgument { why: why.into() })
}
