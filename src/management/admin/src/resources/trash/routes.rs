//! What each route that changes something does to stored messages. A route that is missing here does
//! not compile.

/// How a route follows the [rule](super::rule).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// It destroys no stored message.
    Harmless,
    /// The request names the very messages that it removes, or confirms their loss in its body.
    Stated,
    /// It purges a queue into the trash.
    Purges,
    /// It deletes an object, whose messages go to the trash.
    Deletes(Object),
    /// It changes limits, and what they cut off goes to the trash.
    Limits(Limited),
    /// It deletes many messages that the trash cannot keep, so it needs `permanent=true`.
    Erases,
    /// The same for some bodies. Its handler calls [`super::Permanence::must_erase`].
    MayErase,
}

/// What holds the messages that a route deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Object {
    Queue,
    Exchange,
    /// An auto-delete exchange goes with its last binding.
    Binding,
    SuperStream,
    DataStream,
    DeliveryStream,
    Bridge,
    Session,
    Topic,
    Subscription,
    Application,
    Query,
    Vhost,
}

/// Whose limits a route changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limited {
    Queue,
    /// The archive of an SNS topic, which is deleted with its policy.
    Archive,
    /// Any queue or stream of the virtual host in the path, or of all.
    Vhost,
}

const DESTRUCTIVE: &[(&str, Rule)] = &[
    (
        "delete /api/bindings/{vhost}/e/{source}/{kind}/{destination}/{properties}",
        Rule::Deletes(Object::Binding),
    ),
    ("post /api/bridges/{vhost}/{name}/{action}", Rule::Deletes(Object::Bridge)),
    ("delete /api/data-streams/{vhost}/{name}", Rule::Deletes(Object::DataStream)),
    ("put /api/data-streams/{vhost}/{name}/settings", Rule::Limits(Limited::Vhost)),
    ("post /api/definitions", Rule::Limits(Limited::Vhost)),
    ("post /api/definitions/{vhost}", Rule::Limits(Limited::Vhost)),
    ("delete /api/delivery-streams/{vhost}/{name}", Rule::Deletes(Object::DeliveryStream)),
    ("delete /api/delivery-streams/{vhost}/{name}/errors", Rule::Erases),
    ("delete /api/exchanges/{vhost}/{name}", Rule::Deletes(Object::Exchange)),
    ("delete /api/mqtt/retained/{vhost}", Rule::Erases),
    ("delete /api/mqtt/retained/{vhost}/{topic}", Rule::Stated),
    ("delete /api/operator-policies/{vhost}/{name}", Rule::Limits(Limited::Vhost)),
    ("put /api/operator-policies/{vhost}/{name}", Rule::Limits(Limited::Vhost)),
    ("delete /api/parameters/{component}/{vhost}/{name}", Rule::Deletes(Object::Bridge)),
    ("delete /api/policies/{vhost}/{name}", Rule::Limits(Limited::Vhost)),
    ("put /api/policies/{vhost}/{name}", Rule::Limits(Limited::Vhost)),
    ("delete /api/queries/{vhost}/{name}", Rule::Deletes(Object::Query)),
    ("put /api/queries/{vhost}/{name}", Rule::Stated),
    ("delete /api/queues/{vhost}/{name}", Rule::Deletes(Object::Queue)),
    ("put /api/queues/{vhost}/{name}", Rule::Limits(Limited::Queue)),
    ("delete /api/queues/{vhost}/{name}/contents", Rule::Purges),
    ("post /api/queues/{vhost}/{name}/delete-message", Rule::Stated),
    ("post /api/queues/{vhost}/{name}/get", Rule::Stated),
    ("post /api/queues/{vhost}/{name}/messages/act", Rule::MayErase),
    ("put /api/queues/{vhost}/{name}/settings", Rule::Limits(Limited::Queue)),
    ("delete /api/retained/{vhost}/{exchange}/{routing_key}", Rule::Stated),
    ("delete /api/scheduled/{vhost}", Rule::Erases),
    ("delete /api/scheduled/{vhost}/{id}", Rule::Stated),
    ("delete /api/sessions/{vhost}/{client}", Rule::Deletes(Object::Session)),
    ("delete /api/shovels/vhost/{vhost}/{name}", Rule::Deletes(Object::Bridge)),
    ("delete /api/sns/{vhost}/applications/{platform}/{name}", Rule::Deletes(Object::Application)),
    ("delete /api/sns/{vhost}/captured", Rule::Stated),
    ("delete /api/stream/super-streams/{vhost}/{name}", Rule::Deletes(Object::SuperStream)),
    ("delete /api/topics/{vhost}/{name}", Rule::Deletes(Object::Topic)),
    ("put /api/topics/{vhost}/{name}", Rule::Limits(Limited::Archive)),
    ("delete /api/topics/{vhost}/{name}/subscriptions/{id}", Rule::Deletes(Object::Subscription)),
    ("post /api/transactions/{vhost}/{user}/{xid}/commit", Rule::Stated),
    ("post /api/transactions/{vhost}/{user}/{xid}/rollback", Rule::Stated),
    ("delete /api/trash/{id}", Rule::Stated),
    ("delete /api/vhosts/{vhost}", Rule::Deletes(Object::Vhost)),
];

const HARMLESS: &[&str] = &[
    "post /api/access-checks",
    "post /api/access-keys",
    "delete /api/access-keys/{id}",
    "put /api/access-keys/{id}",
    "post /api/activity/{id}/undo",
    "delete /api/alert-topic",
    "put /api/alert-topic",
    "post /api/alert-topic/test",
    "delete /api/auth/attempts/{node}",
    "delete /api/auth/attempts/{node}/source",
    "post /api/backup",
    "delete /api/backup-schedule",
    "put /api/backup-schedule",
    "post /api/bindings/{vhost}/e/{source}/{kind}/{destination}",
    "delete /api/blocks/{kind}/{name}",
    "put /api/blocks/{kind}/{name}",
    "post /api/bridges/{vhost}/{name}/test",
    "post /api/clock/correct",
    "put /api/cluster-name",
    "delete /api/connections/username/{user}",
    "delete /api/connections/{name}",
    "put /api/data-streams/{vhost}/{name}",
    "delete /api/data-streams/{vhost}/{name}/consumers/{consumer}",
    "post /api/data-streams/{vhost}/{name}/merge",
    "post /api/data-streams/{vhost}/{name}/records",
    "post /api/data-streams/{vhost}/{name}/scale",
    "post /api/data-streams/{vhost}/{name}/split",
    "post /api/definitions-preview",
    "post /api/definitions-preview/{vhost}",
    "put /api/delivery-streams/{vhost}/{name}",
    "put /api/delivery-streams/{vhost}/{name}/destination",
    "post /api/delivery-streams/{vhost}/{name}/errors/redrive",
    "delete /api/delivery-streams/{vhost}/{name}/losses",
    "post /api/delivery-streams/{vhost}/{name}/records",
    "post /api/delivery-streams/{vhost}/{name}/replay",
    "post /api/delivery-streams/{vhost}/{name}/resume",
    "put /api/delivery-streams/{vhost}/{name}/tags",
    "post /api/encryption/rotate-data-key",
    "post /api/encryption/rotate-master-key",
    "put /api/exchanges/{vhost}/{name}",
    "post /api/exchanges/{vhost}/{name}/publish",
    "post /api/exchanges/{vhost}/{name}/route",
    "put /api/feature-flags/{name}/enable",
    "delete /api/federation-links/vhost/{vhost}/{id}/{node}/restart",
    "post /api/federation-upstreams/{vhost}/{name}/resume",
    "delete /api/finding-mutes/{kind}",
    "put /api/finding-mutes/{kind}",
    "post /api/generated-passwords",
    "delete /api/global-parameters/{name}",
    "put /api/global-parameters/{name}",
    "delete /api/iam/roles/{vhost}/{name}",
    "put /api/iam/roles/{vhost}/{name}",
    "delete /api/iam/roles/{vhost}/{name}/policies/{policy}",
    "put /api/iam/roles/{vhost}/{name}/policies/{policy}",
    "delete /api/iam/users/{name}",
    "put /api/iam/users/{name}",
    "delete /api/iam/users/{name}/policies/{policy}",
    "put /api/iam/users/{name}/policies/{policy}",
    "delete /api/jobs/{id}",
    "post /api/keys/rotate",
    "delete /api/log-level",
    "put /api/log-level",
    "delete /api/login",
    "post /api/login",
    "post /api/losses",
    "post /api/migration",
    "post /api/migration/check",
    "post /api/migration/cutover",
    "post /api/migration/finish",
    "post /api/migration/preview",
    "post /api/migration/rollback",
    "post /api/migrations/{vhost}",
    "post /api/migrations/{vhost}/mqtt-import",
    "post /api/migrations/{vhost}/preview",
    "post /api/migrations/{vhost}/{name}/{action}",
    "post /api/nodes/{name}/lead",
    "post /api/oidc-callback",
    "post /api/oidc-login",
    "post /api/oidc-refresh",
    "post /api/operator-policies/{vhost}/{name}/preview",
    "put /api/parameters/{component}/{vhost}/{name}",
    "delete /api/permissions/{vhost}/{user}",
    "put /api/permissions/{vhost}/{user}",
    "post /api/policies/{vhost}/{name}/preview",
    "post /api/queries/{vhost}/{name}/pause",
    "post /api/queries/{vhost}/{name}/resume",
    "post /api/query-checks/{vhost}",
    "post /api/query-previews/{vhost}",
    "delete /api/query-previews/{vhost}/{id}",
    "post /api/queues/{vhost}/{name}/actions",
    "put /api/queues/{vhost}/{name}/pause",
    "post /api/queues/{vhost}/{name}/receive",
    "put /api/queues/{vhost}/{name}/resume",
    "post /api/queues/{vhost}/{name}/send",
    "post /api/rebalance/queues",
    "post /api/rehearsals/{vhost}",
    "post /api/restore/resume",
    "put /api/sessions/{vhost}/{client}/owner",
    "delete /api/shovels/vhost/{vhost}/{name}/restart",
    "put /api/sns/{vhost}/applications/{platform}/{name}",
    "post /api/sns/{vhost}/applications/{platform}/{name}/endpoints",
    "delete /api/sns/{vhost}/applications/{platform}/{name}/endpoints/{id}",
    "put /api/sns/{vhost}/applications/{platform}/{name}/endpoints/{id}",
    "put /api/sns/{vhost}/sms",
    "post /api/sns/{vhost}/sms/opt-outs",
    "delete /api/stream/connections/{vhost}/{name}",
    "put /api/stream/super-streams/{vhost}/{name}",
    "delete /api/streams/{vhost}/{name}/offsets/{consumer}",
    "put /api/streams/{vhost}/{name}/offsets/{consumer}",
    "delete /api/streams/{vhost}/{name}/publishers/{publisher}",
    "delete /api/table-schemas/{vhost}/{name}",
    "put /api/table-schemas/{vhost}/{name}",
    "delete /api/topic-permissions/{vhost}/{user}",
    "put /api/topic-permissions/{vhost}/{user}",
    "delete /api/topic-permissions/{vhost}/{user}/{exchange}",
    "put /api/topic-permissions/{vhost}/{user}/{exchange}",
    "post /api/topics/{vhost}/{name}/publish",
    "post /api/topics/{vhost}/{name}/subscriptions",
    "put /api/topics/{vhost}/{name}/subscriptions/{id}",
    "post /api/topics/{vhost}/{name}/subscriptions/{id}/request-confirmation",
    "post /api/topics/{vhost}/{name}/test",
    "delete /api/transactions/{vhost}/{user}/{xid}",
    "post /api/trash/{id}/restore",
    "delete /api/user-limits/{name}/{limit}",
    "put /api/user-limits/{name}/{limit}",
    "post /api/users/bulk-delete",
    "delete /api/users/{user}",
    "put /api/users/{user}",
    "put /api/users/{user}/tags",
    "put /api/users/{user}/team",
    "delete /api/vhost-limits/{name}/{limit}",
    "put /api/vhost-limits/{name}/{limit}",
    "put /api/vhosts/{vhost}",
    "delete /api/vhosts/{vhost}/deletion/protection",
    "post /api/vhosts/{vhost}/deletion/protection",
];

/// `==` is not available at compile time.
const fn starts_with(text: &str, prefix: &str) -> bool {
    let (text, prefix, mut at) = (text.as_bytes(), prefix.as_bytes(), 0);
    while at < prefix.len() && at < text.len() && text[at] == prefix[at] {
        at += 1;
    }
    at == prefix.len()
}

const fn is_same(one: &str, other: &str) -> bool {
    one.len() == other.len() && starts_with(one, other)
}

impl Rule {
    /// The rule of a route, which is given as its method, a space and its path.
    pub(crate) const fn of(route: &str) -> Rule {
        if starts_with(route, "get ") {
            return Rule::Harmless;
        }
        let mut at = 0;
        while at < DESTRUCTIVE.len() {
            if is_same(DESTRUCTIVE[at].0, route) {
                return DESTRUCTIVE[at].1;
            }
            at += 1;
        }
        at = 0;
        while at < HARMLESS.len() {
            if is_same(HARMLESS[at], route) {
                return Rule::Harmless;
            }
            at += 1;
        }
        panic!("say in resources/trash/routes.rs what this route does to stored messages");
    }

    /// Its value in the OpenAPI document.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Rule::Harmless => "untouched",
            Rule::Stated => "stated",
            Rule::Purges | Rule::Deletes(_) | Rule::Limits(_) => "trash",
            Rule::Erases | Rule::MayErase => "needs-permanent",
        }
    }
}

impl Object {
    /// Whether RabbitMQ or AWS has this request. It must succeed even if the trash cannot help.
    pub(super) fn is_compatible(self) -> bool {
        !matches!(self, Object::Session | Object::Query)
    }
}
