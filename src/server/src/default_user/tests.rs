use std::ffi::OsString;

use super::*;

fn environment(pairs: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
    pairs.iter().map(|(name, value)| (name.into(), value.into())).collect()
}

fn parse(pairs: &[(&str, &str)]) -> Result<DefaultUser, String> {
    DefaultUser::parse(&Config::default(), &environment(pairs))
}

#[test]
fn every_image_names_the_same_user() {
    for (user, password) in LOGINS {
        let parsed = parse(&[(user, "app"), (password, "secret")]).expect("valid");
        assert_eq!(parsed.login, Some(("app".to_owned(), Secret::new("secret"))));
    }
}

#[test]
fn empty_variables_and_aws_credentials_are_not_used() {
    let pairs = [("RABBITMQ_DEFAULT_USER", ""), ("AWS_ACCESS_KEY_ID", "AKIA")];
    assert_eq!(parse(&pairs), Ok(DefaultUser::default()));
}

#[test]
fn files_are_read_as_editors_save_them() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("UTF-8");
    let read = |text: &str| {
        std::fs::write(path, text).expect("written");
        let parsed = parse(&[("ARTEMIS_USER", "app"), ("ARTEMIS_PASSWORD_FILE", path)]);
        parsed.map(|user| user.login.expect("a login").1)
    };
    assert_eq!(read("\u{feff}pass word \r\n"), Ok(Secret::new("pass word ")));
    assert!(read("\n").expect_err("empty").ends_with("is empty"));
    assert!(read("a\nb\n").expect_err("two lines").contains("must be one line"));
}

#[test]
fn incomplete_and_conflicting_values_are_refused() {
    let refused = |pairs: &[(&str, &str)]| parse(pairs).expect_err("refused");
    assert_eq!(
        refused(&[("RABBITMQ_PASSWORD", "secret")]),
        "RABBITMQ_PASSWORD is set without RABBITMQ_USERNAME; set both or neither"
    );
    assert_eq!(
        refused(&[("RABBITMQ_DEFAULT_PASS", "a"), ("ISTHMUS_DEFAULT_PASS", "b")]),
        "ISTHMUS_DEFAULT_PASS and RABBITMQ_DEFAULT_PASS differ; set only one of them"
    );
    let (id, secret) = ACCESS_KEYS[0];
    assert!(refused(&[(id, "id"), (secret, "secret")]).contains("needs a user"));
    let (user, password) = LOGINS[0];
    let pairs = [(user, "app"), (password, "secret"), (id, "a/b"), (secret, "secret")];
    assert!(refused(&pairs).contains("only letters"));
    assert!(refused(&[(user, "app"), (password, &"x".repeat(257))]).contains("at most 256 bytes"));
}

#[test]
fn only_known_variables_of_other_images_get_a_warning() {
    let pairs = [("RABBITMQ_SSL_KEYFILE", "a"), ("RABBITMQ_HOST", "a"), ("RABBITMQ_VHOST", "a")];
    let warnings = variables::unsupported(&environment(&pairs));
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].starts_with("RABBITMQ_SSL_KEYFILE: has no effect"));
}
