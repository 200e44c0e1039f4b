//! First fetches on a disk that is too small, from a forge that lists no sizes.

use std::io::Read as _;

use surehook_testkit::forge::Dialect;

use super::Site;
use crate::disk::full::SmallVolume;

const LARGE: &str = "acme/large";
/// It would fit on the volume, but leave too little.
const LARGE_BYTES: u64 = 6 << 20;

#[tokio::test]
async fn a_repository_of_unknown_size_that_does_not_fit_is_downloaded_once() {
    let mut site = Site::new(Dialect::Gitlab).await;
    // With a variable, commands run in their own process, where the fetches of other tests claim no space.
    site.world.environment.push(("TEST_TIMINGS", surehook_testkit::TIMINGS.into()));
    let world = &site.world;
    let root = world.data().join("repositories");
    let Some(_volume) = SmallVolume::mount(&root) else { return };
    site.create("acme/small", &[]);
    site.run("forge add acme {forge} --org acme");
    create_large_repository(&site);
    let requests = || site.mock.requests().iter().filter(|request| request.path.contains("large.git")).count();

    let synced = site.sync();
    assert_eq!(synced["skipped"].as_array().unwrap().len(), 1, "{synced}");
    assert_eq!(synced["skipped"][0]["name"], LARGE);
    assert!(synced["skipped"][0]["reason"].to_string().contains("--exclude"), "{synced}");
    let first_attempt = requests();

    site.mock.commit("acme/small", "main");
    world.sql.batch_execute("UPDATE remotes SET next_poll_at = now()").await.unwrap();
    let _server = site.serve("");
    world.until("a retry", "SELECT count(*) FROM remotes WHERE failures > 1").await;
    world.until("the push", "SELECT count(*) FROM outbox_events WHERE event_type = 'RepositoryPushed'").await;
    assert_eq!(requests(), first_attempt);
}

fn create_large_repository(site: &Site) {
    let path = site.world.data().join("noise");
    let mut noise = std::fs::File::open("/dev/urandom").unwrap().take(LARGE_BYTES);
    std::io::copy(&mut noise, &mut std::fs::File::create(&path).unwrap()).unwrap();

    site.create(LARGE, &[]);
    let blob = site.mock.git(LARGE, ["hash-object", "-w", path.to_str().unwrap()]);
    site.mock.git(LARGE, ["tag", "noise", &blob]);
}
