//! The receiver's database: its outages, its schema and its password.

use surehook_receiver::store;
use surehook_testkit::eventually;
use surehook_testkit::postgres::{self, Cluster, Settings};
use surehook_webhook::envelope::X_SIGNATURE;
use uuid::Uuid;

use crate::receiver_world::{Request, SECRET, World, push};
use crate::world::DEADLINE;

#[tokio::test]
async fn unavailable_database_returns_503_with_retry_after() {
    let cluster = Cluster::start(Settings::default()).await;
    let world = World::at(&cluster.url("postgres"));
    let receiver = world.receiver("echo >>$HERE/runs; while [ ! -e $HERE/go ]; do sleep 0.02; done").await;
    let id = Uuid::new_v4();
    assert_eq!(Request::signed(id, push().as_bytes()).send(receiver.address).status, 202);
    world.appears("runs").await;
    cluster.stop().await;
    let late = Uuid::new_v4();
    let response = Request::signed(late, push().as_bytes()).send(receiver.address);
    assert_eq!((response.status, response.header("retry-after").is_some()), (503, true));
    assert_eq!(Request::signed(late, b"{}").with(X_SIGNATURE, "").send(receiver.address).status, 401);
    // The first build ends while its result cannot be recorded.
    std::fs::write(world.path("go"), "").unwrap();
    cluster.resume().await;
    eventually(DEADLINE, async || {
        let response = Request::signed(late, push().as_bytes()).send(receiver.address);
        [202, 409].contains(&response.status).then_some(())
    })
    .await;
    for build_id in [1, 2] {
        let build = eventually(DEADLINE, async || {
            store::find(&world.database, build_id).await.ok().flatten().filter(|build| build.state == "finished")
        })
        .await;
        assert_eq!((build.exit_code, build.attempt), (Some(0), 1));
    }
    assert_eq!(world.text("runs"), "\n\n");
}

#[tokio::test]
async fn read_only_database_returns_503_with_retry_after() {
    let world = World::new().await;
    let receiver = world.receiver("true").await;
    let sql = postgres::connect(&world.url).await;
    let database: String = sql.query_one("SELECT current_database()::text", &[]).await.unwrap().get(0);
    for (only, status) in [("on", 503), ("off", 202)] {
        sql.batch_execute(&format!("ALTER DATABASE {database} SET default_transaction_read_only = {only}"))
            .await
            .unwrap();
        let others = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
        let response = eventually(DEADLINE, async || {
            sql.execute(others, &[]).await.unwrap();
            let response = Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address);
            (response.status == status).then_some(response)
        })
        .await;
        assert_eq!(response.header("retry-after").is_some(), status == 503);
    }
}

#[tokio::test]
async fn every_inbox_column_has_a_comment() {
    let world = World::new().await;
    let session = world.database.session().await.unwrap();
    let undocumented = session
        .query(
            "SELECT attname FROM pg_attribute WHERE attrelid = 'inbox_builds'::regclass AND attnum > 0
                AND col_description(attrelid, attnum) IS NULL",
            &[],
        )
        .await
        .unwrap();
    assert!(undocumented.is_empty(), "{undocumented:?}");
}

#[tokio::test]
async fn a_build_does_not_inherit_the_password_of_the_receiver() {
    let world = crate::world::World::new().await;
    let file = world.data().join("inherited");
    let exec = format!("echo \"$PGPASSWORD,$DEPLOY_KEY\" >{0}.new; mv {0}.new {0}", file.display());
    let arguments = ["receive", "--listen", "127.0.0.1:0", "--secret", SECRET, "--exec", &exec];
    let environment = [("PGPASSWORD", "of the receiver"), ("DEPLOY_KEY", "of the build")];
    let receiver = world.start_in(&world.database_url, &arguments, &environment);

    let response = Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address.parse().unwrap());
    assert_eq!(response.status, 202);
    let inherited = eventually(DEADLINE, async || std::fs::read_to_string(&file).ok()).await;
    assert_eq!(inherited, ",of the build\n");
    assert!(world.log().contains("PGPASSWORD"), "{}", world.log());
}
