use super::*;

const HOST_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA";

fn https() -> SourceSettings {
    SourceSettings { url: "https://git.test/ann/shop.git".into(), ..Default::default() }
}

fn ssh() -> SourceSettings {
    SourceSettings { url: "git@git.test:shop".into(), host_keys: vec![HOST_KEY.into()], ..Default::default() }
}

#[test]
fn only_urls_of_servers_without_a_password_are_accepted() {
    for (url, expected) in [
        ("https://git.test/a/b.git", Transport::Https),
        ("http://[::1]:3000/a", Transport::Http),
        ("ssh://git@git.test:2222/~ann/b", Transport::Ssh),
        ("git@git.test:a/b.git", Transport::Ssh),
        ("git@[::1]:/srv/b", Transport::Ssh),
    ] {
        assert_eq!(transport(url), Ok(expected), "{url}");
    }
    for url in [
        "",
        "/srv/repo",
        "./a@b:c",
        "file:///srv/repo",
        "ext::true",
        "git://git.test/a",
        "-u@git.test:a",
        "git@-v:a",
        "git@git.test:-a",
        "ssh://%2dv/a",
        "https://git.test",
        "https://git.test:99999/a",
        "https://git.test/a\nb",
        "https://hunter2@git.test/a",
        "https://git.test/a?token=hunter2",
        "ssh://git:hunter2@git.test/a",
    ] {
        let error = accept(SourceSettings { url: url.into(), ..https() }).unwrap_err().to_string();
        assert!(error.starts_with("url: ") && !error.contains("hunter2"), "{url}: {error}");
    }
}

#[test]
fn accepted_settings_are_canonical() {
    let accepted = accept(SourceSettings {
        git_ref: "AB".repeat(20),
        path: "./apps//old/../shop/".into(),
        files: vec!["../base.yaml".into()],
        host_keys: vec![format!("{HOST_KEY} root@forge\n"), HOST_KEY.into()],
        ..ssh()
    })
    .unwrap();
    assert_eq!(accepted.git_ref, "ab".repeat(20));
    assert_eq!(accepted.path, "apps/shop");
    assert_eq!(accepted.host_keys, [HOST_KEY]);
    assert_eq!(accepted.interval, Some(proto::duration(DEFAULT_INTERVAL)));
    assert_eq!(accept(accepted.clone()), Ok(accepted));
}

#[test]
fn an_error_names_its_field() {
    let second = Some(proto::duration(Duration::from_secs(1)));
    for (field, settings) in [
        ("git_ref", SourceSettings { git_ref: "--all".into(), ..https() }),
        ("git_ref", SourceSettings { git_ref: "main:other".into(), ..https() }),
        ("path", SourceSettings { path: "a/../..".into(), ..https() }),
        ("path", SourceSettings { path: "/srv".into(), ..https() }),
        ("files[0]", SourceSettings { files: vec!["../compose.yaml".into()], ..https() }),
        ("files[0]", SourceSettings { files: vec!["-".into()], ..https() }),
        ("profiles", SourceSettings { profiles: vec!["a".into(); 17], ..https() }),
        ("policies[0]", SourceSettings { policies: vec!["admin:other".into()], ..https() }),
        ("interval", SourceSettings { interval: second, ..https() }),
        ("timeout", SourceSettings { timeout: second, ..https() }),
        ("ca_pem", SourceSettings { ca_pem: "text".into(), ..https() }),
        ("host_keys", SourceSettings { host_keys: Vec::new(), ..ssh() }),
        ("host_keys[0]", SourceSettings { host_keys: vec![format!("{HOST_KEY}\n{HOST_KEY}")], ..ssh() }),
    ] {
        assert_eq!(accept(settings).unwrap_err().0[0].path, field);
    }
}

#[test]
fn credentials_must_suit_the_url() {
    let token = |token: &str| SourceCredentials { token: token.into(), ..Default::default() };
    let key = SourceCredentials { ssh_key: "PRIVATE KEY-----".into(), ..Default::default() };
    let all = [token(""), token("t"), token("t\nu"), key];
    let kinds = |settings: SourceSettings| all.each_ref().map(|one| check_credentials(&settings, one).ok());
    assert_eq!(kinds(https()), [Some(""), Some("token"), None, None]);
    assert_eq!(kinds(ssh()), [None, None, None, Some("ssh-key")]);
}
