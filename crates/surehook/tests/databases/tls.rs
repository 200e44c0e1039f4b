//! TLS modes and certificates: surehook connects exactly where psql does.

use surehook_testkit::postgres::connect;

use super::server::Server;
use super::{assert_mentions, exits};
use crate::world::World;

/// The parts share a server. The first needs it without TLS, and the last leaves default certificates behind.
#[tokio::test]
async fn tls_works_as_in_psql() {
    let Some(server) = Server::start().await else { return };
    every_sslmode_has_its_libpq_meaning(&server).await;
    certificates_made_with_plain_openssl_are_verified(&server).await;
    invalid_certificates_are_rejected(&server).await;
    an_unverified_certificate_is_logged_once(&server).await;
    client_certificates_and_channel_binding_authenticate(&server).await;
}

async fn every_sslmode_has_its_libpq_meaning(server: &Server) {
    server.compare("user=postgres sslmode=prefer", &[], Ok(()));
    server.compare("user=postgres sslmode=require", &[], Err("does not support TLS"));
    server.present("modern").await;
    for (url, expected) in [
        ("sslmode=disable", Err("pg_hba.conf")),
        ("sslmode=allow", Ok(())),
        ("sslmode=prefer", Ok(())),
        ("sslmode=require", Ok(())),
        ("user=plain sslmode=allow", Ok(())),
        ("user=plain sslmode=prefer", Ok(())),
        ("user=plain sslmode=require", Err("pg_hba.conf")),
        ("user=postgres sslrootcert=other.crt", Ok(())),
        ("sslrootcert=other.crt", Err("not trusted")),
        ("sslmode=require sslrootcert=other.crt", Err("not trusted")),
        ("sslmode=require sslrootcert=absent.crt", Ok(())),
        ("sslmode=require sslrootcert=ca.conf", Err("ca.conf")),
        ("sslmode=verify-ca", Err("sslrootcert")),
        ("sslmode=verify-ca sslrootcert=ca.crt host=127.0.0.1", Ok(())),
        ("sslmode=verify-ca sslrootcert=other.crt host=127.0.0.1", Err("not trusted")),
        ("sslmode=verify-full sslrootcert=ca.crt", Ok(())),
        ("sslmode=verify-full sslrootcert=ca.crt host=127.0.0.1", Err("host name")),
        ("sslmode=verify-full sslrootcert=ca.crt hostaddr=127.0.0.1", Ok(())),
        ("sslmode=require host='' hostaddr=127.0.0.1", Ok(())),
        ("sslmode=verify-ca sslrootcert=ca.crt sslcrl=empty.crl", Ok(())),
        ("sslmode=verify-ca sslrootcert=ca.crt sslcrl=revoked.crl", Err("revoked")),
        ("sslmode=verify-ca sslrootcert=ca.crt sslcrldir=crls", Err("revoked")),
        ("sslmode=verify", Err("verify-full")),
    ] {
        server.compare(url, &[], expected);
    }
    assert_mentions(&exits(1, server.surehook("sslrootcert=system").arg("doctor")), &["not trusted"]);
    exits(0, server.surehook("sslrootcert=system").env("SSL_CERT_FILE", "ca.crt").args(["backup", "backup"]));
}

async fn certificates_made_with_plain_openssl_are_verified(server: &Server) {
    for (name, root) in
        [("debian", "debian"), ("self", "self"), ("common_name", "ca"), ("chained", "ca"), ("version1", "ca")]
    {
        server.present(name).await;
        let full = format!("sslmode=verify-full sslrootcert={root}.crt");
        server.compare("sslmode=require ssl_max_protocol_version=TLSv1.2", &[], Ok(()));
        server.compare(&full, &[], Ok(()));
        server.compare(&format!("{full} host=127.0.0.1"), &[], Err("host name"));
        server.compare("sslmode=verify-ca sslrootcert=other.crt", &[], Err("not trusted"));
    }
    server.compare("sslmode=verify-ca sslrootcert=ca.crt sslcrl=revoked.crl", &[], Err("certificate"));
}

async fn invalid_certificates_are_rejected(server: &Server) {
    for (name, host, error) in [
        ("overridden", "localhost", "host name"),
        ("expired", "localhost", "expired"),
        ("client_only", "localhost", "certificate"),
        ("too_deep", "localhost", "certificate"),
        ("by_leaf", "localhost", "certificate"),
        ("by_version1", "localhost", "certificate"),
        ("outside", "db.forbidden.test", "not trusted"),
    ] {
        server.present(name).await;
        let url = format!("host={host} hostaddr=127.0.0.1 sslmode=verify-full sslrootcert=ca.crt");
        server.compare(&url, &[], Err(error));
    }
}

async fn client_certificates_and_channel_binding_authenticate(server: &Server) {
    server.present("self").await;
    for (url, expected) in [
        ("user=scram password='p@ss:w/rd x' channel_binding=require", Ok(())),
        ("user=scram password='p@ss:w/rd x' channel_binding=disable", Ok(())),
        ("user=scram password=wrong", Err("password authentication failed")),
        ("user=scram password=wrong sslmode=allow", Err("password authentication failed")),
        ("channel_binding=require", Err("scram-sha-256")),
        ("user=certified", Err("client certificate")),
        ("user=certified sslcert=client.crt sslkey=client.key", Ok(())),
        ("user=certified sslcert=client.crt sslkey=client.der", Ok(())),
        ("user=certified sslcert=client.crt sslkey=readable.key", Err("chmod 600")),
        ("user=certified sslcert=client.crt sslkey=other.key", Err("does not match")),
        ("user=certified sslcert=client.crt", Err("postgresql.key")),
    ] {
        server.compare(url, &[], expected);
    }
    backup_and_restore_use_the_certificates(server).await;

    let defaults = server.home().join(".postgresql");
    std::fs::create_dir(&defaults).unwrap();
    for (from, to) in [("self.crt", "root.crt"), ("client.crt", "postgresql.crt"), ("client.key", "postgresql.key")] {
        std::fs::copy(server.home().join(from), defaults.join(to)).unwrap();
    }
    server.compare("user=certified sslmode=verify-full", &[], Ok(()));
    exits(0, server.surehook("user=certified sslcertmode=require").args(["migrate"]));
    exits(1, server.surehook("user=certified sslcertmode=disable").args(["migrate"]));
    exits(1, server.surehook("user=plain sslcertmode=require").args(["migrate"]));
}

async fn an_unverified_certificate_is_logged_once(server: &Server) {
    server.present("debian").await;
    let verified = format!("?sslmode=verify-full&sslrootcert={}/debian.crt", server.home().display());
    for (query, warnings) in [("", 1), (verified.as_str(), 0)] {
        let world = World::new().await;
        let url = format!("postgres://encrypted@localhost:{}/postgres{query}", server.port);
        let worker = world.start_with(&url, &["worker", "--listen", "127.0.0.1:0"]);
        assert_eq!(worker.get("/readyz").await.0, 200);
        let log = world.log();
        assert_eq!(log.matches("is not verified").count(), warnings, "{log}");
        let report = exits(0, server.surehook(&url).arg("doctor"));
        assert_eq!(report.matches("server's certificate is not verified").count(), warnings, "{report}");
    }
}

async fn backup_and_restore_use_the_certificates(server: &Server) {
    let url = "user=certified sslmode=verify-full sslrootcert=self.crt sslcert=client.crt sslkey=client.key";
    exits(0, server.surehook(url).args(["repo", "create", "app"]));
    exits(0, server.surehook(url).args(["backup", "certified"]));
    connect(&server.cluster.url("postgres")).await.batch_execute("CREATE DATABASE \"a=b c\"").await.unwrap();
    let url = format!("{url} dbname='a=b c'");
    exits(0, server.surehook(&url).args(["restore", "certified", "--data", "restored"]));
    exits(0, server.surehook(&url).args(["repo", "show", "app"]));
}
