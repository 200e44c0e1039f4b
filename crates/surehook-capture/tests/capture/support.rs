//! A world with a database, a storage, and git clients.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use surehook_capture::capture::capturer::{Captured, Capturer};
use surehook_capture::capture::storage::read_or_create_id;
use surehook_capture::payload::facts::Limits;
use surehook_git::backend::NotedPush;
use surehook_runtime::Database;
use surehook_store::pushes::running;
use surehook_store::repositories::{self, NewRepository, Origin, Repository};
use surehook_testkit::git::{Checkout, Sandbox};
use surehook_testkit::postgres::{self, Client, TestDatabase};
use uuid::Uuid;

pub(crate) struct World {
    pub(crate) database: Database,
    pub(crate) client: Client,
    pub(crate) capturer: Arc<Capturer>,
    pub(crate) wakes: Arc<AtomicUsize>,
    pub(crate) git: Sandbox,
    pub(crate) storage: tempfile::TempDir,
    pub(crate) storage_id: Uuid,
    _test_database: TestDatabase,
}

pub(crate) struct Repo {
    pub(crate) id: Uuid,
    pub(crate) path: PathBuf,
}

pub(crate) struct Event {
    pub(crate) id: Uuid,
    pub(crate) bytes: usize,
    pub(crate) body: serde_json::Value,
}

impl Event {
    pub(crate) fn text(&self, field: &str) -> &str {
        self.body[field].as_str().unwrap_or_else(|| panic!("no text {field} in {}", self.body))
    }

    pub(crate) fn commits(&self) -> Vec<&str> {
        self.body["commits"].as_array().unwrap().iter().map(|commit| commit["id"].as_str().unwrap()).collect()
    }

    /// ref, before and after.
    pub(crate) fn update(&self) -> (String, String, String) {
        (self.text("ref").into(), self.text("before").into(), self.text("after").into())
    }
}

impl World {
    pub(crate) async fn new() -> Self {
        let test_database = postgres::database("surehook", async |url| {
            let database = Database::connect(url, "test", 2).unwrap();
            surehook_store::prepare(&database).await.unwrap();
            database.close().await;
            postgres::shorten_partitions(url).await;
        })
        .await;
        let database = Database::connect(test_database.url(), "test", 8).unwrap();
        let storage = surehook_testkit::memory_directory();
        let storage_id = read_or_create_id(storage.path()).unwrap();
        repositories::register_storage(&database, storage_id, "here", storage.path().as_os_str().as_encoded_bytes())
            .await
            .unwrap();
        let wakes = Arc::new(AtomicUsize::new(0));
        let mut world = Self {
            capturer: Arc::new(Capturer::new(database.clone(), storage.path(), Arc::new(|| ()), Limits::default())),
            client: test_database.client().await,
            database,
            wakes,
            git: Sandbox::in_memory(),
            storage,
            storage_id,
            _test_database: test_database,
        };
        world.capturer = Arc::new(world.another_capturer());
        world
    }

    pub(crate) fn another_capturer(&self) -> Capturer {
        let wakes = Arc::clone(&self.wakes);
        let wake = Arc::new(move || {
            wakes.fetch_add(1, Ordering::SeqCst);
        });
        Capturer::new(self.database.clone(), self.storage.path(), wake, Limits::default())
    }

    pub(crate) async fn repository(&self, name: &str) -> Repo {
        self.repository_of(name, "sha1").await
    }

    pub(crate) async fn repository_of(&self, name: &str, object_format: &str) -> Repo {
        let (id, directory) = (Uuid::new_v4(), format!("{name}.git"));
        let path = self.storage.path().join(&directory);
        let format = format!("--object-format={object_format}");
        self.git.ok(["init", "--quiet", "--bare", &format, "--", path.to_str().unwrap()]).await;
        let bare = self.git.at(&path);
        let settings = [("surehook.repositoryId", id.to_string()), ("core.logAllRefUpdates", "always".into())];
        for (key, value) in settings {
            bare.ok(["config", key, &value]).await;
        }
        let new = NewRepository {
            repository_id: id,
            name,
            storage_id: self.storage_id,
            path: directory.as_bytes(),
            origin: Origin::Hosted,
            object_format: object_format.parse().unwrap(),
        };
        assert_eq!(repositories::insert_creating(&self.database, &new).await.unwrap(), repositories::Inserted::Created);
        repositories::mark_active(&self.database, id).await.unwrap();
        Repo { id, path }
    }

    pub(crate) async fn capture(&self, repo: &Repo) -> Captured {
        self.capturer.capture(repo.id).await.unwrap()
    }

    /// Notes a push by ada, as the server does before git has it.
    pub(crate) async fn record_push(&self, repo: &Repo, updates: &[(&str, &str)], option: &str) {
        let update = |(name, id): &(&str, &str)| (name.as_bytes().to_vec(), id.parse().unwrap());
        let (updates, push_options) = (updates.iter().map(update).collect(), vec![option.into()]);
        let push = NotedPush { push_id: Uuid::new_v4(), pusher: Some("ada".into()), push_options, updates };
        running::begin(&self.database.session().await.unwrap(), repo.id, &push, None).await.unwrap();
    }

    pub(crate) async fn row(&self, repo: &Repo) -> Repository {
        repositories::find_by_id(&self.database, repo.id).await.unwrap().unwrap()
    }

    /// All events of a repository, in the order of their numbers; the numbers have no gap.
    pub(crate) async fn events(&self, repo: &Repo) -> Vec<Event> {
        let sql = "SELECT event_id, payload FROM outbox_events WHERE aggregate_id = $1";
        let rows = self.client.query(sql, &[&repo.id.to_string()]).await.unwrap();
        let mut events: Vec<Event> = rows
            .iter()
            .map(|row| {
                let payload: &[u8] = row.get(1);
                Event { id: row.get(0), bytes: payload.len(), body: serde_json::from_slice(payload).unwrap() }
            })
            .collect();
        events.sort_by_key(|event| event.body["sequence"].as_i64().unwrap());
        for (index, event) in events.iter().enumerate() {
            assert_eq!(event.body["sequence"], index + 1);
            assert_eq!(event.body["event_id"], event.id.to_string());
            assert_eq!(event.body["repository"]["id"], repo.id.to_string());
        }
        events
    }

    pub(crate) async fn updates(&self, repo: &Repo) -> Vec<(String, String, String)> {
        self.events(repo).await.iter().map(Event::update).collect()
    }

    pub(crate) async fn execute(&self, sql: &str) {
        self.client.batch_execute(sql).await.unwrap();
    }

    /// Returns a clone and its only commit, which is pushed to main.
    pub(crate) async fn seeded(&self, repo: &Repo) -> (Checkout<'_>, String) {
        let work = self.clone_of(repo, "work").await;
        let commit = work.commit("file", "one").await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
        (work, commit)
    }

    pub(crate) async fn clone_of(&self, repo: &Repo, name: &str) -> Checkout<'_> {
        let name = format!("{}-{name}", repo.id);
        self.git.clone(&format!("file://{}", repo.path.display()), &name).await
    }

    pub(crate) fn bare<'a>(&'a self, repo: &Repo) -> Checkout<'a> {
        self.git.at(&repo.path)
    }
}

pub(crate) const ZEROS: &str = "0000000000000000000000000000000000000000";

pub(crate) fn update(name: &str, before: &str, after: &str) -> (String, String, String) {
    (name.into(), before.into(), after.into())
}

pub(crate) fn write_hook(repo: &Repo, name: &str, script: &str) {
    let hooks = repo.path.join("hooks");
    std::fs::create_dir_all(&hooks).unwrap();
    surehook_testkit::script(&hooks, name, &format!("#!/bin/sh\n{script}\n"));
}
