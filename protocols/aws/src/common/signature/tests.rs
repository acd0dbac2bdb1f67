use proptest::prelude::*;

use super::*;

/// The key and the time of AWS' published test vectors.
const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
const NOW_S: i64 = 1_440_938_160;
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const SCOPE: &str = "20150830/us-east-1/service/aws4_request";

#[derive(Clone, Debug)]
struct Request {
    method: String,
    path: String,
    query: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Request {
    /// A request of the test vectors, signed as they say.
    fn signed(
        method: &str,
        target: &str,
        more: &[(&str, &str)],
        signed: &str,
        signature: &str,
    ) -> Request {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/{SCOPE}, SignedHeaders={signed}, \
             Signature={signature}"
        );
        let own = [
            ("host", "example.amazonaws.com"),
            ("x-amz-date", "20150830T123600Z"),
            ("authorization", &authorization),
        ];
        let headers =
            more.iter().chain(&own).map(|(name, value)| ((*name).into(), (*value).into()));
        Request {
            method: method.into(),
            path: path.into(),
            query: query.into(),
            headers: headers.collect(),
            body: Vec::new(),
        }
    }

    /// Whether it would be served.
    fn is_accepted(&self) -> bool {
        let headers = Headers::of(&self.headers);
        let head =
            Head { method: &self.method, path: &self.path, query: &self.query, headers: &headers };
        let Ok(claim) = Claim::read(&head) else { return false };
        let hash = hash_of(&self.body);
        claim.key_id() == "AKIDEXAMPLE"
            && claim.service() == "service"
            && claim.check_time(NOW_S).is_ok()
            && claim.check_signed_headers(&headers).is_ok()
            && claim.is_made_by(&signing_key(SECRET, claim.scope()), &head, &hash, None)
    }
}

/// Method, target, headers, names of signed headers, and the signature.
type Vector<'v> = (&'v str, String, &'v [(&'v str, &'v str)], &'v str, &'v str);

#[test]
fn published_vectors_are_accepted() {
    const TWO: &str = "host;x-amz-date";
    const VANILLA: &str = "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31";
    const ONE: &str = "host;my-header1;x-amz-date";
    let unreserved = "-._~0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let cases: &[Vector<'_>] = &[
        ("GET", "/".into(), &[], TWO, VANILLA),
        ("GET", "/example1/example2/../..".into(), &[], TWO, VANILLA),
        ("GET", "//".into(), &[], TWO, VANILLA),
        ("GET", "/./".into(), &[], TWO, VANILLA),
        (
            "GET",
            "/./example".into(),
            &[],
            TWO,
            "ef75d96142cf21edca26f06005da7988e4f8dc83a165a80865db7089db637ec5",
        ),
        (
            "GET",
            "//example//".into(),
            &[],
            TWO,
            "9a624bd73a37c9a373b5312afbebe7a714a789de108f0bdfe846570885f57e84",
        ),
        (
            "GET",
            format!("/{unreserved}"),
            &[],
            TWO,
            "07ef7494c76fa4850883e2b006601f940f8a34d404d0cfa977f52a65bbf5f24f",
        ),
        (
            "GET",
            "/?Param1=value1".into(),
            &[],
            TWO,
            "a67d582fa61cc504c4bae71f336f98b97f1ea3c7a6bfe1b6e45aec72011b9aeb",
        ),
        (
            "GET",
            "/?Param1=value2&Param1=Value1".into(),
            &[],
            TWO,
            "eedbc4e291e521cf13422ffca22be7d2eb8146eecf653089df300a15b2382bd1",
        ),
        (
            "GET",
            "/?Param2=value2&Param1=value1".into(),
            &[],
            TWO,
            "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
        ),
        (
            "GET",
            "/?%E1%88%B4=bar".into(),
            &[],
            TWO,
            "2cdec8eed098649ff3a119c94853b13c643bcf08f8b0a1d91e12c9027818dd04",
        ),
        (
            "GET",
            // Not a published vector: `+` is signed as `%20`.
            "/?c+d".into(),
            &[],
            TWO,
            "d573b107c10bb56ab7c4326c0262d74b504fb89179918e60c9897080942ebe02",
        ),
        (
            "GET",
            "/".into(),
            &[("my-header1", "value2"), ("my-header1", "value2"), ("my-header1", "value1")],
            ONE,
            "c9d5ea9f3f72853aea855b47ea873832890dbdd183b4468f858259531a5138ea",
        ),
        (
            "GET",
            "/".into(),
            &[("my-header1", " value1"), ("my-header2", " \"a   b   c\"")],
            "host;my-header1;my-header2;x-amz-date",
            "acc3ed3afb60bb290fc8d2dd0098b9911fcaa05412b367055dee359757a9c736",
        ),
        (
            "POST",
            "/".into(),
            &[],
            TWO,
            "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b",
        ),
        (
            "POST",
            "/".into(),
            &[("my-header1", "VALUE1")],
            ONE,
            "cdbc9802e29d2942e5e10b5bccfdd67c5f22c7c4e8ae67b53629efa58b974b7d",
        ),
        (
            "POST",
            "/?Param1=value1".into(),
            &[],
            TWO,
            "28038455d6de14eafc1f9222cf5aa6f1a96197d7deb8263271d420d138af7f11",
        ),
    ];
    for (method, target, headers, signed, signature) in cases {
        let request = Request::signed(method, target, headers, signed, signature);
        assert!(request.is_accepted(), "{method} {target} {headers:?}");
    }
}

#[test]
fn the_body_is_signed() {
    let content = [("content-type", "application/x-www-form-urlencoded")];
    let signature = "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a";
    let mut request =
        Request::signed("POST", "/", &content, "content-type;host;x-amz-date", signature);
    assert!(!request.is_accepted());
    request.body = b"Param1=value1".to_vec();
    assert!(request.is_accepted());
}

/// Signs a URL, or a request by its header, with a claim that is otherwise as it would be read.
fn sign(head: &Head<'_>, signed_headers: &str) -> String {
    let (credential, timestamp) = (format!("AKIDEXAMPLE/{SCOPE}"), "20150830T123600Z");
    let (signed_headers, blank) = (signed_headers.into(), "0".repeat(64));
    let claim = Claim::new(credential.into(), signed_headers, &blank, timestamp.into(), None);
    let claim = claim.expect("complete");
    let text = claim.text_to_sign(head, EMPTY.as_bytes(), None);
    let tag = hmac::sign(&signing_key(SECRET, SCOPE), &text);
    hex::encode(tag)
}

/// A signed URL that receives messages.
fn signed_url() -> Request {
    let credential = format!("AKIDEXAMPLE%2F{}", SCOPE.replace('/', "%2F"));
    let query = format!(
        "Action=ReceiveMessage&MaxNumberOfMessages=1&X-Amz-Algorithm=AWS4-HMAC-SHA256&\
         X-Amz-Credential={credential}&X-Amz-Date=20150830T123600Z&X-Amz-Expires=60&X-Amz-SignedHeaders=host"
    );
    let headers = Headers::of(&[("host", "127.0.0.1:4566")]);
    let path = "/000000000000/orders";
    let signature = sign(&Head { method: "GET", path, query: &query, headers: &headers }, "host");
    Request {
        method: "GET".into(),
        path: path.into(),
        query: format!("{query}&X-Amz-Signature={signature}"),
        headers: vec![("host".into(), "127.0.0.1:4566".into())],
        body: Vec::new(),
    }
}

#[test]
fn urls_are_accepted_until_they_expire() {
    let url = signed_url();
    assert!(url.is_accepted());
    let headers = Headers::default();
    let head = Head { method: "GET", path: "/", query: &url.query, headers: &headers };
    let claim = Claim::read(&head).expect("a claim");
    assert_eq!((claim.region(), claim.service()), ("us-east-1", "service"));
    for (now_s, is_valid) in [(NOW_S + 60, true), (NOW_S + 61, false), (NOW_S - 901, false)] {
        assert_eq!(claim.check_time(now_s).is_ok(), is_valid, "{now_s}");
    }
    let mut twice = url;
    twice.headers.push(("authorization".into(), "AWS4-HMAC-SHA256 x".into()));
    assert!(!twice.is_accepted(), "signed in two ways");
}

#[test]
fn clocks_may_be_off_by_a_quarter_of_an_hour() {
    let request = Request::signed("GET", "/", &[], "host;x-amz-date", &"0".repeat(64));
    let headers = Headers::of(&request.headers);
    let head = Head { method: "GET", path: "/", query: "", headers: &headers };
    let claim = Claim::read(&head).expect("a claim");
    for (off_s, is_valid) in [(900, true), (901, false), (-900, true), (-901, false)] {
        assert_eq!(claim.check_time(NOW_S + off_s).is_ok(), is_valid, "{off_s}");
    }
    let expired = claim.check_time(NOW_S + 960).expect_err("too old").message;
    assert_eq!(
        expired,
        "Signature expired: 20150830T123600Z is now earlier than 20150830T123700Z \
         (20150830T125200Z - 15 min.)"
    );
}

#[test]
fn claims_that_are_not_complete_are_refused() {
    let read = |authorization: Option<&str>, date: Option<&str>, query: &str| {
        let given = [("authorization", authorization), ("x-amz-date", date)];
        let given = given.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let headers = Headers::of(&given.collect::<Vec<_>>());
        Claim::read(&Head { method: "GET", path: "/", query, headers: &headers })
            .err()
            .map(|e| e.code)
    };
    let signature = "0".repeat(64);
    let header = |credential: &str, signed: &str, signature: &str| {
        format!(
            "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={signed}, \
             Signature={signature}"
        )
    };
    let date = Some("20150830T123600Z");
    let key = format!("K/{SCOPE}");
    assert_eq!(read(Some(&header(&key, "host", &signature)), date, ""), None);
    assert_eq!(read(None, date, ""), Some(Code::MissingAuthenticationToken));
    for authorization in [
        "Basic Z3Vlc3Q6Z3Vlc3Q=".to_owned(),
        "AWS K:signature".to_owned(),
        format!("AWS4-HMAC-SHA256 Credential={key}, Signature={signature}"),
        header("K/20150830/us-east-1/aws4_request", "host", &signature),
        header(&format!("/{SCOPE}"), "host", &signature),
        header("K/20150831/us-east-1/sqs/aws4_request", "host", &signature),
        header("K/20150830/us-east-1/sqs/aws3_request", "host", &signature),
        header("K/20150830//sqs/aws4_request", "host", &signature),
        header(&key, "x;host", &signature),
        header(&key, "host;host", &signature),
        header(&key, "Host", &signature),
        header(&key, "host", "0"),
        header(&key, "host", &"G".repeat(64)),
    ] {
        let code = read(Some(&authorization), date, "");
        assert_eq!(code, Some(Code::IncompleteSignature), "{authorization}");
    }
    let good = header(&key, "host", &signature);
    for date in
        [None, Some("20150830"), Some("20151330T123600Z"), Some("Sun, 30 Aug 2015 12:36:00 GMT")]
    {
        assert_eq!(read(Some(&good), date, ""), Some(Code::IncompleteSignature), "{date:?}");
    }
    let code = read(None, None, "X-Amz-Signature=0");
    assert_eq!(code, Some(Code::IncompleteSignature));
}

#[test]
fn headers_of_aws_must_be_signed() {
    let signature = "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31";
    let with = |name: &str| {
        Request::signed("GET", "/", &[(name, "x")], "host;x-amz-date", signature).is_accepted()
    };
    assert!(!with("x-amz-target"));
    assert!(!with("x-amz-security-token"));
    assert!(with("x-amzn-trace-id"), "proxies add it");
    assert!(with("user-agent"));
}

#[test]
fn signatures_are_64_hexadecimal_digits_in_lower_case() {
    for byte in 0..=u8::MAX {
        assert_eq!(bytes_of(&format!("{byte:02x}").repeat(32)), Some([byte; 32]));
    }
    for other in (0..128).map(char::from).filter(|c| !"0123456789abcdef".contains(*c)) {
        assert_eq!(bytes_of(&format!("{other:0>64}")), None, "{other:?}");
    }
    assert_eq!([63, 65].map(|len| bytes_of(&"0".repeat(len))), [None, None]);
}

#[test]
fn times_are_read_and_written() {
    for (text, unix_s) in [
        ("19700101T000000Z", 0),
        ("20000229T235959Z", 951_868_799),
        ("20150830T123600Z", NOW_S),
        ("21000301T000000Z", 4_107_542_400),
    ] {
        assert_eq!((unix_time(text), iso(unix_s)), (Some(unix_s), text.to_owned()));
    }
    assert_eq!(unix_time("20161231T235960Z"), unix_time("20170101T000000Z"), "a leap second");
    assert_eq!(unix_time("99991231T235959Z"), Some(253_402_300_799));
    for text in ["20150830T123600", "20150830 123600Z", "20151330T123600Z", "2015083éT123600Z"] {
        assert_eq!(unix_time(text), None, "{text}");
    }
}

/// Changes one byte of a text.
fn changed(text: &mut String, at: usize, to: u8) -> bool {
    let mut bytes = std::mem::take(text).into_bytes();
    let at = at % bytes.len().max(1);
    let is_other = bytes.get(at).is_some_and(|byte| *byte != to);
    if let Some(byte) = bytes.get_mut(at) {
        *byte = to;
    }
    *text = String::from_utf8_lossy(&bytes).into_owned();
    is_other
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10_000))]

    #[test]
    fn a_changed_byte_is_noticed(
        of_url: bool,
        part in 0usize..6,
        at in 0usize..600,
        to in 33u8..127,
    ) {
        let mut request = match of_url {
            true => signed_url(),
            false => Request::signed(
                "POST",
                "/?Param1=value1",
                &[],
                "host;x-amz-date",
                "28038455d6de14eafc1f9222cf5aa6f1a96197d7deb8263271d420d138af7f11",
            ),
        };
        let before = request.clone();
        let count = request.headers.len();
        let is_changed = match part {
            0 => changed(&mut request.method, at, to),
            1 => changed(&mut request.path, at, to),
            2 => changed(&mut request.query, at, to),
            3 => {
                request.body.push(to);
                true
            }
            _ => changed(&mut request.headers[at % count].1, at / count, to),
        };
        // Some changes mean the same: escapes in lower case, and empty parts of the path.
        let meaning = |request: &Request| {
            let (path, query) = (canonical_path(&request.path), canonical_query(&request.query));
            let signature = request.query.split("X-Amz-Signature=").nth(1).map(str::to_owned);
            // Nor do more commas between the parts of the header mean anything.
            let parts = |value: &String| -> Vec<String> {
                let parts = value.split(',').map(str::trim).filter(|part| !part.is_empty());
                parts.map(str::to_owned).collect()
            };
            let headers: Vec<_> = request.headers.iter().map(|(_, value)| parts(value)).collect();
            (path, query, signature, headers)
        };
        let is_same = part != 3 && part != 0 && meaning(&request) == meaning(&before);
        prop_assert_eq!(request.is_accepted(), !is_changed || is_same, "{:?}", request);
    }
}
