"""Pushes become builds under the packaged units and their sandboxes."""

import pytest

BUILT = "/var/lib/surehook-receive/built"
KILL_POSTGRES = "kill -KILL $(head -n 1 /var/lib/surehook/postgres/postmaster.pid)"
BUILD = """#!/bin/sh -e
test ! -r /var/lib/surehook
test ! -r /etc/surehook/surehook.toml
touch "started-$SUREHOOK_COMMIT"
while [ -e hold ]; do sleep 0.1; done
mktemp
echo "$SUREHOOK_REPOSITORY $SUREHOOK_COMMIT $SUREHOOK_ATTEMPT" >>built
"""


@pytest.fixture(autouse=True)
def services(machine):
    machine.follow_manual("1. Install")
    machine.follow_manual("3. Start")
    machine.until_ready()
    machine(f"install /dev/stdin /etc/surehook/build <<'END'\n{BUILD}END")
    machine.follow_manual("Receiver")


def hosted_remote(machine, scheme="http", host="127.0.0.1:8080"):
    machine.surehook("repo create app")
    return f"{scheme}://me:{machine.surehook('token create --push app')['token']}@{host}/app.git"


def until_built(machine, repository, commit):
    machine.until(f"grep -x '{repository} {commit} 1' {BUILT}")


def test_the_sandbox_is_enforced(machine):
    """In a container, systemd silently omits restrictions that it cannot apply."""
    process = machine("systemctl show --value --property=MainPID surehook")
    status = set(machine(f"cat /proc/{process}/status").splitlines())
    assert {"NoNewPrivs:\t1", "Seccomp:\t2", "CapBnd:\t0000000000000000"} <= status
    machine(f"touch /tmp/shared; cd /proc/{process}/root; test ! -e tmp/shared; test ! -e home/developer")
    assert "Read-only" in machine(f"touch /proc/{process}/root/var/lib/new 2>&1 || true")


def test_commands_share_postgres_with_the_service(machine):
    remote = hosted_remote(machine)
    for user in ("root", "surehook"):
        machine(
            f"systemctl stop surehook; systemd-run --unit=tail-{user} --uid={user} -p KillMode=process surehook tail"
        )
        machine.until("grep ready /var/lib/surehook/postgres/postmaster.pid")
        machine("systemctl start surehook")
        machine.until_ready()
        # The service must restart a server that was started outside its sandbox.
        machine(f"systemctl stop tail-{user}; {KILL_POSTGRES}")
        machine.until("grep surehook.service /proc/$(head -n 1 /var/lib/surehook/postgres/postmaster.pid)/cgroup")
        machine.until(f"git ls-remote {remote}")
        until_built(machine, "app", machine.push(remote))
    machine("surehook backup /var/backups/surehook; surehook doctor")


def test_a_crash_of_both_services_interrupts_no_build(machine):
    remote = hosted_remote(machine)
    machine("touch ~/hold", "surehook-receive")
    commit = machine.push(remote)
    machine.until(f"test -e ~surehook-receive/started-{commit}")
    for unit in ("surehook", "surehook-receive"):
        machine(f"kill -KILL $(systemctl show --value --property=MainPID {unit})")
        machine.until(f"systemctl show {unit} | grep -x NRestarts=1")
    machine("rm ~/hold", "surehook-receive")
    until_built(machine, "app", commit)
    machine.until_ready()
    until_built(machine, "app", machine.push(remote))
    assert len(machine.surehook("receive list --data /var/lib/surehook-receive")) == 2


def test_https_on_port_443(machine):
    machine("""
        cd /etc/surehook
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 \
            -keyout key.pem -out fullchain.pem
        chgrp surehook key.pem; chmod 640 key.pem
        cat fullchain.pem >>/etc/ssl/certs/ca-certificates.crt
        sed -i 's/^#tls_/tls_/; s/:8080/:443/' surehook.toml
    """)
    machine.follow_manual("Port 443")
    machine.check_dashboard("https://127.0.0.1")
    remote = hosted_remote(machine, "https", "127.0.0.1")
    until_built(machine, "app", machine.push(remote))


def test_following_over_ssh(machine):
    machine(
        """
        git init --bare --initial-branch=main ~/app.git
        mkdir ~/.ssh; ssh-keygen -t ed25519 -N '' -f ~/key; cp ~/key.pub ~/.ssh/authorized_keys
        ssh-keyscan 127.0.0.1 >~/hosts
        """,
        "developer",
    )
    access = "--ssh-key-file ~developer/key --known-hosts-file ~developer/hosts"
    machine.surehook(f"repo follow developer@127.0.0.1:app.git --name app --interval 5s --send-existing {access}")
    until_built(machine, "app", machine.push("~/app.git"))


def test_watching_and_importing_another_accounts_repositories(machine):
    machine("useradd --create-home git; install -d -m 700 -o git -g git /srv/git")
    machine("git init --bare /srv/git/watched.git; git init --bare ~/imported.git", "git")
    machine.follow_manual("Another account's repositories")
    until_built(machine, "watched", machine.push("/srv/git/watched.git", "git"))

    # An upgrade must leave the data with its new owner.
    machine("echo ReadWritePaths=/home/git >>/etc/systemd/system/surehook.service.d/repository-owner.conf")
    machine("dpkg --install /mnt/upgrade/*.deb")
    machine.surehook("repo import ~/imported.git --name imported", "git")
    until_built(machine, "imported", machine.push("~/imported.git", "git"))

    machine("git init --bare --shared /srv/git/new.git", "git")
    machine.until("test -x /srv/git/new.git/hooks/pre-receive")
    until_built(machine, "new", machine.push("/srv/git/new.git", "git"))
    machine("surehook doctor", "git")
