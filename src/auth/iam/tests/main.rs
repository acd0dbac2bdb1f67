//! The evaluator against the tables in `cases`, and its properties on policies made of their rows.

use std::sync::LazyLock;

use isthmus_iam::{
    Context, Decision, Deployment, Key, Kind, Organization, Policies, Policy, Principal, Request,
    TagChange, Tags, VpcEndpoint,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::{Value, json};

const STATEMENTS: &str = include_str!("cases/statements.txt");
const DECISIONS: &str = include_str!("cases/decisions.txt");
const REFUSALS: &str = include_str!("cases/refusals.txt");

const A: &str = "111111111111";
const B: &str = "222222222222";

fn tags<const N: usize>(pairs: [(&str, &str); N]) -> Tags {
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

static OF_ANNA: LazyLock<Tags> = LazyLock::new(|| tags([("team", "blue")]));
static OF_QUEUE: LazyLock<Tags> = LazyLock::new(|| tags([("Team", "blue"), ("size", "5")]));
static TAG_CHANGE: LazyLock<TagChange> = LazyLock::new(|| TagChange {
    set: tags([("team", "red"), ("stage", "test")]),
    removed: vec!["old".to_owned()],
});
static DEPLOYMENT: LazyLock<Deployment> = LazyLock::new(|| Deployment {
    organization: Some("o-1/r-2/ou-3".parse().expect("a path")),
    vpc_endpoints: vec!["10.0.0.0/8=vpc-1/vpce-1".parse().expect("an endpoint")],
});

fn rows(table: &str) -> impl Iterator<Item = [&str; 3]> {
    table.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        cells.try_into().expect("three cells")
    })
}

fn request(changes: &str) -> Request<'_> {
    let given = |name| changes.split(' ').find_map(|word| word.strip_prefix::<&str>(name));
    let (service, action) =
        given("do=").unwrap_or("sqs:SendMessage").split_once(':').expect("both");
    let who = given("who=").unwrap_or("anna");
    let of_topic = &[(Key::SourceArn, "arn:aws:sns::111111111111:news"), (Key::SourceAccount, A)];
    Request {
        principal: match who {
            "nobody" => Principal::Anonymous,
            "sns" => Principal::Service("sns.amazonaws.com"),
            "role" => Principal::Role { account: A, name: "reader", session: "one" },
            "star" => Principal::User { account: A, name: "*" },
            name => Principal::User { account: if name == "bert" { B } else { A }, name },
        },
        service,
        action,
        account: A,
        resource: given("on=").unwrap_or("orders"),
        now_s: 1_893_456_000,
        issued_s: (who == "role").then_some(1_893_455_000),
        address: given("ip=").unwrap_or("10.1.2.3").parse().ok().filter(|_| who != "sns"),
        is_secure: given("tls=").is_some(),
        keys: if who == "sns" { of_topic } else { &[] },
        context: Context {
            deployment: given("org=").map(|_| &*DEPLOYMENT),
            region: Some("eu-west-1"),
            role_created_ms: Some(1),
            principal_tags: (who == "anna").then(|| &*OF_ANNA),
            resource_tags: Some(&OF_QUEUE),
            tag_change: given("tags=").map(|_| &*TAG_CHANGE),
            ..Context::default()
        },
    }
}

fn statement(effect: &str, cell: &str) -> Value {
    let cell = cell.replace("@A", A).replace("@B", B);
    let members = match cell.split(' ').collect::<Vec<_>>()[..] {
        [operator, key, value] => format!(r#""Condition":{{"{operator}":{{"{key}":{value}}}}}"#),
        _ => cell.clone(),
    };
    let mut statement: Value = serde_json::from_str(&format!("{{{members}}}")).expect(&cell);
    for (name, usual) in
        [("Effect", effect), ("Principal", "*"), ("Action", "*"), ("Resource", "*")]
    {
        if statement[name].is_null() && statement[format!("Not{name}")].is_null() {
            statement[name] = usual.into();
        }
    }
    statement
}

fn document(statements: &[Value]) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

/// The statements of the identity, resource and session policy.
type Statements = [Option<Vec<Value>>; 3];

fn decide([identity, resource, session]: Statements, request: &Request<'_>) -> Decision {
    let parse = |statements: Option<Vec<Value>>, kind| {
        let mut statements = statements?;
        for each in statements.iter_mut().filter(|_| kind == Kind::Identity) {
            each.as_object_mut().expect("an object").remove("Principal");
        }
        let text = document(&statements);
        Some(Policy::parse(&text, kind).expect(&text))
    };
    Policies {
        identity: parse(identity, Kind::Identity).as_ref().map(std::slice::from_ref),
        resource: parse(resource, Kind::Resource).as_ref(),
        session: parse(session, Kind::Identity).as_ref(),
    }
    .decide(request)
}

#[test]
fn statements_apply_as_the_table_says() {
    for row @ [expected, changes, cell] in rows(STATEMENTS) {
        let with = |effect| {
            decide([Some(vec![]), Some(vec![statement(effect, cell)]), None], &request(changes))
        };
        assert_eq!(with("Allow") == Decision::Allowed, expected == "yes", "{row:?}");
        assert_eq!(matches!(with("Deny"), Decision::Denied(_)), expected == "yes", "{row:?}");
    }
}

#[test]
fn policies_combine_as_the_table_says() {
    let policy = |word: &str| {
        let (word, who) = word.split_once(':').unwrap_or((word, "*"));
        let (effect, not) = match word {
            "-" => return None,
            "empty" => return Some(vec![]),
            "allow" => ("Allow", ""),
            "deny" => ("Deny", ""),
            _ => ("Deny", "Not"),
        };
        Some(vec![statement(effect, &format!(r#""{not}Principal":{{"AWS":"{who}"}}"#))])
    };
    for row @ [expected, changes, words] in rows(DECISIONS) {
        let policies: Vec<_> = words.split(' ').map(policy).collect();
        let said = match decide(policies.try_into().expect("three"), &request(changes)) {
            Decision::Allowed => "allowed".to_owned(),
            Decision::Denied(kind) => format!("denied {kind}"),
            Decision::NotAllowed(kind) => format!("no {kind}"),
        };
        assert_eq!(said, expected, "{row:?}");
    }
}

#[test]
fn what_is_not_understood_is_refused_and_denies_everything_if_stored() {
    for [words, kind, cell] in rows(REFUSALS) {
        let kind = match kind {
            "identity" => Kind::Identity,
            "trust" => Kind::Trust,
            _ => Kind::Resource,
        };
        let is_whole = cell.starts_with('{');
        let text = if is_whole { cell.to_owned() } else { document(&[statement("Allow", cell)]) };
        let error = Policy::parse(&text, kind).expect_err(cell).to_string();
        assert!(error.contains(words), "{cell}: {error}");
        let stored = Policy::stored(&text, kind);
        let policies = Policies { resource: Some(&stored), ..Policies::default() };
        assert_eq!(policies.decide(&request("")), Decision::Denied("resource-based"));
    }
}

#[test]
fn malformed_organizations_and_endpoints_are_refused() {
    for text in ["", "a1b2", "o-", "o-1/ou-3", "o-1//", "o-1/r-2/*"] {
        assert!(text.parse::<Organization>().is_err(), "{text}");
    }
    for text in ["10.0.0.0/8", "10.0.0.0/33=vpc-1/vpce-1", "::/0=vpce-1/vpc-1", "::/0=vpc-1"] {
        assert!(text.parse::<VpcEndpoint>().is_err(), "{text}");
    }
}

#[test]
fn size_depth_and_wildcards_are_bounded() {
    for (brackets, words) in [(10_000, "recursion limit"), (40_000, "the limit is 30720")] {
        let error = Policy::parse(&"[".repeat(brackets), Kind::Resource).expect_err("too much");
        assert!(error.to_string().contains(words), "{error}");
    }
    // A matcher that tries every split would not finish.
    assert!(!is_named(&format!("{}b", "*a".repeat(100)), &"a".repeat(255)));
}

fn is_named(pattern: &str, queue: &str) -> bool {
    let allow = statement("Allow", &format!(r#""Resource":"arn:aws:sqs:*:*:{pattern}""#));
    decide([Some(vec![allow]), None, None], &request(&format!("on={queue}"))) == Decision::Allowed
}

fn matches_by_definition(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([b'*', rest @ ..], _) => {
            (0..=text.len()).any(|at| matches_by_definition(rest, &text[at..]))
        }
        ([a, rest @ ..], [b, text @ ..]) => {
            (*a == b'?' || a == b) && matches_by_definition(rest, text)
        }
        _ => pattern.is_empty() && text.is_empty(),
    }
}

fn any_statement() -> impl Strategy<Value = Value> {
    let mut cells: Vec<_> = rows(STATEMENTS).map(|[.., cell]| cell).collect();
    cells.extend([r#""Principal":{"AWS":["@A","@B"]}"#; 20]);
    (prop::bool::weighted(0.1), select(cells))
        .prop_map(|(denies, cell)| statement(if denies { "Deny" } else { "Allow" }, cell))
}

fn any_policies() -> impl Strategy<Value = Statements> {
    prop::array::uniform3(prop::option::weighted(0.7, vec(any_statement(), 0..4)))
}

fn any_request() -> impl Strategy<Value = Request<'static>> {
    select(rows(DECISIONS).map(|[_, changes, _]| request(changes)).collect::<Vec<_>>())
}

proptest! {
    #[test]
    fn an_explicit_deny_always_wins(
        mut policies in any_policies(),
        row in select(rows(STATEMENTS).filter(|row| row[0] == "yes").collect::<Vec<_>>()),
        (which, place) in any::<(Index, Index)>(),
    ) {
        let statements = which.get_mut(&mut policies).get_or_insert_default();
        statements.insert(place.index(statements.len() + 1), statement("Deny", row[2]));
        prop_assert!(matches!(decide(policies, &request(row[1])), Decision::Denied(_)));
    }

    #[test]
    fn removing_an_allow_never_widens(policies in any_policies(), request in any_request()) {
        let was_allowed = decide(policies.clone(), &request) == Decision::Allowed;
        for (which, statements) in policies.iter().enumerate() {
            for at in 0..statements.as_ref().map_or(0, Vec::len) {
                let mut fewer = policies.clone();
                if fewer[which].get_or_insert_default().remove(at)["Effect"] == "Allow" {
                    prop_assert!(was_allowed || decide(fewer, &request) != Decision::Allowed);
                }
            }
        }
    }

    #[test]
    fn a_session_policy_never_widens(mut policies in any_policies(), request in any_request()) {
        let is_allowed = decide(policies.clone(), &request) == Decision::Allowed;
        policies[2] = None;
        prop_assert!(!is_allowed || decide(policies, &request) == Decision::Allowed);
    }

    #[test]
    fn wildcards_match_as_defined(pattern in "[ab*?]{0,6}", text in "[ab]{0,6}") {
        let expected = matches_by_definition(pattern.as_bytes(), text.as_bytes());
        prop_assert_eq!(is_named(&pattern, &text), expected);
    }

    #[test]
    fn damaged_policies_cause_no_panic(
        statement in any_statement(),
        at in any::<Index>(),
        damage in "[$*?{}:/é0-9]{1,3}",
        request in any_request(),
    ) {
        let mut text = document(&[statement]);
        text.insert_str(at.index(text.len()), &damage);
        let policy = Policy::stored(&text, Kind::Resource);
        Policies { resource: Some(&policy), ..Policies::default() }.decide(&request);
    }
}
