//! Connection strings, environment variables, password files and service files, compared with psql.

use surehook_testkit::postgres::{self, connect};

use super::server::Server;
use super::{assert_mentions, exits};
use crate::world::World;

/// The parts share a server. The last leaves password and service files behind.
#[tokio::test]
async fn connection_settings_work_as_in_psql() {
    let Some(server) = Server::start().await else { return };
    connection_strings_are_read_as_psql_reads_them(&server).await;
    passwords_and_services_have_libpq_precedence(&server).await;
}

async fn connection_strings_are_read_as_psql_reads_them(server: &Server) {
    server.present("self").await;
    let port = server.port;
    let socket = server.cluster.data().parent().unwrap().display().to_string();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_port = silent.local_addr().unwrap().port();
    for (url, expected) in [
        ("postgres://", Ok(())),
        ("postgresql://localhost", Ok(())),
        ("postgres://scram:p%40ss%3Aw%2Frd%20x@/postgres?ssl=true", Ok(())),
        (&format!("postgres://localhost:{port}/postgres?user=scram&password=p@ss:w/rd%20x&"), Ok(())),
        (&format!("postgres://[::ffff:127.0.0.1]:{port}?gssencmode=disable&client_encoding=utf8"), Ok(())),
        (&format!("postgres://{}/postgres?sslmode=verify-full", socket.replace('/', "%2F")), Ok(())),
        (&format!("postgres://scram@localhost/absent?dbname=postgres&host={socket}"), Ok(())),
        (r"user = scram  password=p@ss:w/rd\ x application_name='it\'s' options=", Ok(())),
        ("keepalives=1 keepalives_idle=30 keepalives_count=3 tcp_user_timeout=9000 connect_timeout=0", Ok(())),
        (&format!("host={socket}/absent,localhost target_session_attrs=primary"), Ok(())),
        ("target_session_attrs=prefer-standby", Ok(())),
        ("target_session_attrs=standby", Err("not a standby")),
        (&format!("host=127.0.0.1,127.0.0.1 port={silent_port},{port} connect_timeout=3"), Ok(())),
        (&format!("host=127.0.0.1 port={silent_port} connect_timeout=2"), Err("timed out after 2 s")),
        ("connect_timeout=soon", Err("connect_timeout")),
        ("port=70000", Err("port")),
        (&format!("port={port},{port}"), Err("one for each host")),
        ("sslmod=require", Err("sslmod")),
        ("gssencmode=require", Err("not supported")),
        ("dbname=absent", Err("CREATE DATABASE")),
    ] {
        server.compare(url, &[], expected);
    }
    // Forms that psql rejects.
    for url in [
        " postgres://scram:p%40ss:w/rd x@localhost\n",
        // psql waits for the silent host forever.
        &format!("host=127.0.0.1,127.0.0.1 port={silent_port},{port} connect_timeout=0"),
        &format!("host=localhost host={socket}/absent keepalives_retries=3"),
    ] {
        exits(0, server.surehook(url).args(["migrate"]));
    }
}

async fn passwords_and_services_have_libpq_precedence(server: &Server) {
    server.present("self").await;
    server.compare("user=scram", &[], Err("PGPASSWORD"));
    server.compare("user=scram", &[("PGPASSWORD", "p@ss:w/rd x")], Ok(()));
    server.compare("user=scram password=wrong", &[("PGPASSWORD", "p@ss:w/rd x")], Err("password"));
    let entries = format!("# comment\n*:*:other:*:no\nlocalhost:{}:*:scram:p@ss\\:w/rd x\r\n*:*:*:*:no\n", server.port);
    server.write(".pgpass", 0o644, &entries);
    server.compare("user=scram", &[], Err("chmod 600"));
    server.write(".pgpass", 0o600, &entries);
    server.compare("user=scram", &[], Ok(()));
    server.compare(&format!("user=scram host={},localhost", server.home().display()), &[], Ok(()));
    server.compare("user=scram host=127.0.0.1", &[], Err("password authentication failed"));
    server.compare("user=scram", &[("PGPASSWORD", "wrong")], Err("password authentication failed"));
    server.compare("user=scram", &[("PGPASSFILE", "absent")], Err("absent does not exist"));

    server.write(".pg_service.conf", 0o600, "[hooks]\n# comment\n  user=scram\nsslmode=require\n\n[broken]\nuser\n");
    server.write("pg_service.conf", 0o600, "[hooks]\ndbname=absent\n[shared]\nuser=plain\n");
    let variables = [("PGSSLMODE", "disable"), ("PGSYSCONFDIR", ".")];
    server.compare("postgres://", &variables, Err("pg_hba.conf"));
    server.compare("service=hooks", &variables, Ok(()));
    server.compare("postgres://?service=shared", &variables, Ok(()));
    server.compare("service=hooks sslmode=disable", &[], Err("pg_hba.conf"));
    server.compare("postgres://", &[("PGSERVICE", "hooks"), ("PGSERVICEFILE", "pg_service.conf")], Err("absent"));
    server.compare("service=broken", &[], Err("line 7"));
    server.compare("service=absent", &[], Err("not defined"));
    exits(0, server.surehook("service=hooks").args(["backup", "backup"]));
}

#[tokio::test]
async fn missing_privileges_name_the_grant() {
    let (world, empty) = (World::new().await, postgres::empty_database().await);
    let (name, admin) = (empty.name(), connect(empty.url()).await);
    admin.batch_execute(&format!("CREATE ROLE {name} LOGIN; REVOKE ALL ON DATABASE {name} FROM PUBLIC")).await.unwrap();
    let mut command = world.command(&format!("{} user={name}", empty.url()), &["migrate"]);
    for privilege in ["GRANT CONNECT", "GRANT USAGE, CREATE"] {
        let error = exits(1, &mut command);
        assert_mentions(&error, &[privilege]);
        admin.batch_execute(&error[error.find(privilege).unwrap()..]).await.unwrap();
    }
    exits(0, &mut command);
}
