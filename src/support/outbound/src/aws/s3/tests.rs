use bytes::Bytes;
use hyper::Response;

use super::{Endpoint, Error, Request, Upload};

const XML: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

fn read<T>(request: &Request<T>, status: u16, body: &str) -> Result<T, Error> {
    let response = Response::builder().status(status).body(Bytes::from(body.to_owned()));
    request.read(&response.expect("a response"))
}

fn error(code: &str) -> String {
    format!("{XML}<Error><Code>{code}</Code><Message>token=secret</Message></Error>")
}

#[test]
fn buckets_are_addressed_by_host_name_where_that_works() {
    let regional = || Endpoint::Regional("https://s3.eu-west-1.amazonaws.com".to_owned());
    let custom = |url: &str| Endpoint::Custom(url.to_owned());
    for (endpoint, bucket, expected) in [
        (regional(), "logs", "https://logs.s3.eu-west-1.amazonaws.com"),
        (regional(), "logs.old", "https://s3.eu-west-1.amazonaws.com/logs.old"),
        (regional(), "Old_Logs", "https://s3.eu-west-1.amazonaws.com/Old_Logs"),
        (custom("http://minio:9000/"), "logs", "http://minio:9000/logs"),
        (
            custom("https://s3-fips.us-east-1.amazonaws.com"),
            "logs",
            "https://logs.s3-fips.us-east-1.amazonaws.com",
        ),
    ] {
        assert_eq!(endpoint.bucket_url(bucket), expected);
    }
}

#[test]
fn keys_and_queries_are_escaped() {
    let url = "https://logs.example";
    let get = Request::get_object("a b/../c?d").to_http(url).expect("valid");
    assert_eq!(get.uri(), "https://logs.example/a%20b/../c%3Fd");
    let list = Request::list_objects("a/b", Some("x&y=")).to_http(url).expect("valid");
    assert_eq!(list.uri().query(), Some("continuation-token=x%26y%3D&list-type=2&prefix=a%2Fb"));
}

#[test]
fn only_a_whole_result_completes_an_upload() {
    let request = Upload::new("key", "id".to_owned()).complete(&[]);
    let result = format!(
        "{XML}  <CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>"
    );
    read(&request, 200, &result).expect("complete");
    let cut = (0..result.len()).map(|end| result[..end].to_owned());
    for body in cut.chain([error("InternalError"), error("New"), "<html></html>".to_owned()]) {
        assert!(read(&request, 200, &body).expect_err(&body).is_temporary(), "{body}");
    }
}

#[test]
fn a_listing_must_be_whole() {
    let request = Request::list_objects("", None);
    let page = |more: &str| {
        let object = "<Contents><Key>a</Key><Size>3</Size></Contents>";
        format!("{XML}<ListBucketResult>{more}{object}</ListBucketResult>")
    };
    let listed = read(&request, 200, &page("<NextContinuationToken/>")).expect("a page");
    assert_eq!((listed.contents[0].size, listed.next_continuation_token), (3, None));
    for body in [page("<IsTruncated>true</IsTruncated>"), "<html></html>".to_owned()] {
        assert!(read(&request, 200, &body).expect_err(&body).is_temporary());
    }
}

#[test]
fn errors_say_what_to_do_next() {
    let request = Request::put_object("key", Bytes::new());
    read(&request, 200, "").expect("stored");
    // Whether it is temporary, a refusal, and caused by the object.
    for (status, body, expected) in [
        (200, error("InternalError"), (true, false, false)),
        (200, "<html></html>".to_owned(), (true, false, false)),
        (400, error("RequestTimeout"), (true, false, false)),
        (400, error("BadDigest"), (true, false, false)),
        (400, error("KMS.ThrottlingException"), (true, false, false)),
        (429, String::new(), (true, false, false)),
        (503, error("SlowDown"), (true, false, false)),
        (301, error("PermanentRedirect"), (false, false, false)),
        (404, error("NoSuchBucket"), (false, false, false)),
        (403, error("SignatureDoesNotMatch"), (false, false, false)),
        (403, error("AccessDenied"), (false, true, false)),
        (400, error("KeyTooLongError"), (false, true, true)),
    ] {
        let error = read(&request, status, &body).expect_err(&body);
        let found = (error.is_temporary(), error.is_refusal(), error.is_invalid_object());
        assert_eq!(found, expected, "{status} {body}");
        assert!(!error.to_string().contains("secret"));
    }
}
