//! Neither watching a repository nor following surehook's advice changes who can push. Needs root.

mod site;
mod without_hooks;

use std::process::Command;

use rustix::process::{Gid, Uid};
use surehook_git::command::{Git, GitSettings};
use surehook_git::imported::ImportedRepository;
use surehook_testkit::prerequisite;

use self::site::{BY_GROUP, BY_GUEST_ACL, COMMANDS, MEMBER, OBSOLETE_ACL, OUTSIDER, OWNER, ROOT, Site, TEAM};

const IS_WITHDRAWN: &str = "! grep -qi addedLog config && ! grep -qi addedBranch config";

#[tokio::test]
async fn every_pusher_keeps_access_and_gets_events_and_only_reflogs_stay_behind() {
    let shared = "chmod -R g+w .; set_key core.sharedRepository";
    let setgid = "find . -type d -exec chmod g+s {} +";
    for (command, sharing, other, has_reflogs) in [
        ("watch", BY_GROUP, MEMBER, false),
        ("import", "chmod -R a+w .", OUTSIDER, false),
        ("import", &format!("{BY_GROUP}; {setgid}"), MEMBER, false),
        ("watch", &format!("{shared} group"), MEMBER, false),
        ("watch", &format!("{shared} group; {setgid}"), MEMBER, true),
        ("import", &format!("{shared} 0666; chmod -R a+w ."), OUTSIDER, true),
        ("watch", BY_GUEST_ACL, MEMBER, false),
        ("import", BY_GUEST_ACL, MEMBER, false),
        ("watch", "setfacl -R -m u:$MEMBER:rwX,d:u:$MEMBER:rwX .", MEMBER, false),
        ("import", "setfacl -R -m u:$MEMBER:rwX,d:u:$MEMBER:rwX,d:u:$OWNER:rwX .", MEMBER, true),
        // The umask 002 with a private group.
        ("watch", "chgrp -R $OWNER .; chmod -R g+w .", OWNER, true),
    ] {
        let Some(site) = Site::new(sharing).await else { return };
        let before = site.state();

        site.add(command);
        site.assert_owner_can_push_with(other);
        assert_eq!(site.has("logs/refs/heads/main"), has_reflogs, "{command} after {sharing}");
        assert_eq!(site.advised_command().is_none(), has_reflogs, "{command} after {sharing}");

        site.remove(command);
        site.assert_events(4).await;
        assert_eq!(site.state(), before, "{command} after {sharing}");
        assert_eq!(site.has("logs/refs/heads/main"), has_reflogs, "{command} after {sharing}");
    }
}

#[tokio::test]
async fn a_group_writable_repository_with_reflogs_is_accepted_and_keeps_them() {
    for (command, setting) in [("import", "true"), ("import", "false"), ("watch", "false")] {
        let Some(site) = Site::new(&format!("{BY_GROUP}; set_key core.logAllRefUpdates true")).await else { return };
        site.push(OWNER, "main").unwrap();
        site.in_repository(&format!("set_key core.logAllRefUpdates {setting}"));

        site.add(command);
        site.assert_owner_can_push_with(OWNER);

        site.remove(command);
        site.assert_events(4).await;
        assert_eq!(site.in_repository("wc -l <logs/refs/heads/main"), "3\n");
    }
}

#[tokio::test]
async fn a_file_system_without_acls_is_accepted() {
    struct Mount(std::path::PathBuf);
    impl Drop for Mount {
        fn drop(&mut self) {
            let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
        }
    }

    for command in COMMANDS {
        let Some(site) = Site::new(BY_GROUP).await else { return };
        if !site.shell(ROOT, "mv git original; mkdir git; mount -t ramfs ramfs git").status.success() {
            return prerequisite::skip("permission to mount a ramfs");
        }
        let _mount = Mount(site.fixture.path("git"));
        site.as_root("cp -a original/app.git git");

        site.add(command);
        site.assert_owner_can_push_with(MEMBER);

        site.remove(command);
        site.assert_events(4).await;
    }
}

#[tokio::test]
async fn chgrp_hands_a_watched_repository_to_the_new_group() {
    let Some(site) = Site::new(BY_GROUP).await else { return };
    site.add("watch");
    site.assert_owner_can_push_with(MEMBER);

    site.in_repository("chgrp -R $NEW_TEAM .");
    site.assert_owner_can_push_with(OUTSIDER);
    assert_eq!(site.shell(MEMBER, "find git -writable ! -user $MEMBER").stdout, b"");
}

#[tokio::test]
async fn an_import_by_the_owner_keeps_the_access_of_the_group() {
    let Some(site) = Site::new("chmod -R g+w,o= .").await else { return };
    let path = site.fixture.path("git/app.git");

    // Only this thread changes its account.
    let import = move || {
        let user = Uid::from_raw(OWNER);
        let group = Gid::from_raw(OWNER);
        rustix::thread::set_thread_groups(&[Gid::from_raw(TEAM)]).unwrap();
        rustix::thread::set_thread_res_gid(group, group, group).unwrap();
        rustix::thread::set_thread_res_uid(user, user, user).unwrap();

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let found = runtime.block_on(ImportedRepository::inspect(&Git::new(GitSettings::default()), &path)).unwrap();
        runtime.block_on(found.adopt(uuid::Uuid::nil())).unwrap();
    };
    std::thread::spawn(import).join().unwrap();

    site.assert_owner_can_push_with(MEMBER);
}

#[tokio::test]
async fn hooks_replace_the_reflogs_of_a_repository_that_becomes_shared() {
    for command in COMMANDS {
        let Some(site) = Site::new("true").await else { return };
        site.add(command);
        site.assert_owner_can_push_with(OWNER);

        site.in_repository("chgrp -R $TEAM .; chmod -R g+w .");
        site.push(MEMBER, "new").unwrap();
        assert!(site.push(OWNER, "new").unwrap_err().contains("Permission denied"));

        site.serve_until(IS_WITHDRAWN).await;
        site.push(OWNER, "new").unwrap();
        site.assert_owner_can_push_with(MEMBER);

        site.remove(command);
        site.assert_events(10).await;
        assert_eq!(site.in_repository("cat surehook-reflogs-*/refs/heads/main | wc -l"), "2\n");
    }
}

#[tokio::test]
async fn the_server_and_a_detach_remove_the_acl_of_0_9_0() {
    for (command, is_served) in [("watch", true), ("import", true), ("watch", false)] {
        let Some(site) = Site::new(BY_GROUP).await else { return };
        let before = site.state();
        site.add_like_0_9_0(
            command,
            &format!("setfacl --set {OBSOLETE_ACL} logs; setfacl -d --set {OBSOLETE_ACL} logs"),
        );
        site.assert_owner_can_push_with(MEMBER);

        if is_served {
            site.serve_until(IS_WITHDRAWN).await;
            assert_eq!(site.named_in_acls(), "");
        }
        site.assert_owner_can_push_with(MEMBER);

        site.remove(command);
        site.assert_events(8).await;
        assert_eq!(site.state(), before);
        assert_eq!((site.has("logs"), site.named_in_acls().as_str()), (false, ""));
        let lines = site.in_repository("cat surehook-reflogs-*/refs/heads/main | wc -l");
        assert_eq!(lines, if is_served { "2\n" } else { "4\n" });
    }
}

#[tokio::test]
async fn the_reflogs_of_a_group_writable_gitea_stay_in_place() {
    let gitea = "install -d -o $OWNER hooks/post-receive.d; install -o $OWNER /bin/true hooks/post-receive.d/gitea";
    let Some(site) = Site::new(&format!("{BY_GROUP}; {gitea}")).await else { return };
    site.add_like_0_9_0("watch", "true");
    site.push(OWNER, "main").unwrap();

    site.remove("watch");
    assert!(site.has("logs/refs/heads/main"));
}

#[tokio::test]
async fn reflogs_that_the_administrator_wants_lose_only_the_acl_of_0_9_0() {
    let Some(site) = Site::new(&format!("{BY_GROUP}; set_key core.logAllRefUpdates true")).await else { return };
    site.add_like_0_9_0("import", &format!("chmod g+w logs; setfacl -d --set {OBSOLETE_ACL} logs"));
    site.push(MEMBER, "main").unwrap();
    site.push(OWNER, "own").unwrap();
    site.push(OWNER, "audited").unwrap();
    site.in_repository("setfacl --set u::rw,u:99:r,g::rw,o::r logs/refs/heads/audited; chgrp -R $NEW_TEAM .");
    let reflogs = site.in_repository("grep -r . logs | sort");

    site.serve_until(IS_WITHDRAWN).await;
    assert_eq!(site.in_repository("grep -r . logs | sort"), reflogs);
    assert_eq!(site.named_in_acls(), "user:99:r--\n");
    for branch in ["main", "own"] {
        site.push(OUTSIDER, branch).unwrap();
    }
    assert_eq!(site.shell(MEMBER, "find git/app.git/logs -writable").stdout, b"");
}

#[tokio::test]
async fn an_administrators_acl_stays_even_if_it_equals_that_of_0_9_0() {
    let acl = format!("setfacl --set {OBSOLETE_ACL} logs; setfacl -d --set {OBSOLETE_ACL} logs");
    let Some(site) = Site::new(&format!("install -d -o $OWNER -g $TEAM logs; {BY_GROUP}; {acl}")).await else { return };
    let before = site.in_repository("getfacl -n logs");

    site.add("watch");
    site.assert_owner_can_push_with(MEMBER);
    site.remove("watch");
    assert_eq!(site.in_repository("getfacl -n logs"), before);
    assert!(site.has("logs/refs/heads/main"));
}

#[tokio::test]
async fn reflogs_of_an_earlier_release_that_lock_out_a_guest_are_set_aside() {
    let Some(site) = Site::new("setfacl -R -m u:$MEMBER:rwX .").await else { return };
    site.add_like_0_9_0("watch", "setfacl -b surehook-pushes");
    site.push(OWNER, "main").unwrap();
    assert!(site.push(MEMBER, "main").unwrap_err().contains("Permission denied"));

    site.serve_until(IS_WITHDRAWN).await;
    site.assert_owner_can_push_with(MEMBER);

    site.remove("watch");
    site.assert_events(5).await;
    assert_eq!(site.in_repository("cat surehook-reflogs-*/refs/heads/main | wc -l"), "1\n");
}

#[tokio::test]
async fn doctor_has_the_repair_for_reflogs_that_reject_a_push() {
    for sharing in [BY_GROUP, "chmod -R a+w .", BY_GUEST_ACL] {
        let Some(site) = Site::new(&format!("{sharing}; set_key core.logAllRefUpdates true")).await else { return };
        site.add("watch");
        site.push(MEMBER, "main").unwrap();
        assert!(site.push(OWNER, "main").unwrap_err().contains("Permission denied"));

        site.as_root(&site.advised_command().unwrap());
        site.assert_owner_can_push_with(MEMBER);
        assert_eq!(site.advised_command(), None);
    }
}

#[tokio::test]
async fn the_advised_command_enables_reflogs_for_every_pusher() {
    for (command, sharing, other) in [
        ("watch", "chmod -R go= .", OWNER),
        ("import", "chmod -R go= .", OWNER),
        ("watch", BY_GROUP, MEMBER),
        ("import", "chmod -R a+w .", OUTSIDER),
        ("watch", BY_GUEST_ACL, MEMBER),
    ] {
        let Some(site) = Site::new(sharing).await else { return };
        site.add(command);
        site.in_repository("set_key core.logAllRefUpdates false");

        site.as_root(&site.advised_command().unwrap());
        site.assert_owner_can_push_with(other);
        assert!(site.has("logs/refs/heads/main"), "{sharing}");
        assert_eq!(site.advised_command(), None, "{sharing}");
    }
}
