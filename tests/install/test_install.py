"""Each kind of installation works on a system that has neither the checkout nor Rust."""

CONFIG = "/etc/surehook/surehook.toml"


def test_cargo_install(machine):
    machine("ln -s /mnt/cargo/bin/surehook /usr/local/bin/")
    machine("surehook demo --once", "developer")
    machine("systemd-run --uid=developer surehook serve")
    machine.check_dashboard(user="developer")


def test_tarball(machine):
    machine("cd /mnt/first; sha256sum --check SHA256SUMS")
    machine.follow_manual("Tarball")
    machine("surehook demo --once", "developer")
    machine.follow_manual("3. Start")
    machine.check_dashboard()


def test_debian_package(machine):
    machine.follow_manual("1. Install")
    assert machine(f"stat -c '%U:%G %a' {CONFIG}") == "root:surehook 640"
    machine("cd /usr/share; ls man/man1/surehook-repo-create.1.gz bash-completion/completions/surehook")
    machine("zgrep -q '^Applies to.* ring ' /usr/share/doc/surehook/THIRD-PARTY.md*")
    for user in ("developer", "root"):
        machine("surehook demo --once", user)
    assert machine("ls -A /var/lib/surehook") == ""
    machine.follow_manual("3. Start")
    machine.check_dashboard()


def test_upgrade_removal_and_purge_keep_the_data(machine):
    machine.follow_manual("1. Install")
    machine.follow_manual("2. Configure")
    machine.follow_manual("3. Start")
    machine.until_ready()
    machine.follow_manual("4. Sign in")
    machine.surehook("repo create team/app")
    machine.surehook("endpoint add ci --repo team/app --url http://127.0.0.1:9000/ --allow-private")
    assert "not encrypted" not in machine("surehook key status")
    machine(f"echo '# An edit.' >>{CONFIG}; cp {CONFIG} ~/edited")
    machine.surehook("endpoint pause ci")
    token = machine.surehook("token create --push team/app")["token"]
    remote = f"http://me:{token}@127.0.0.1:8080/team/app.git"
    commit = machine.push(remote)

    def check_data():
        machine.until_ready()
        assert machine(f"cmp {CONFIG} ~/edited; stat -c '%U:%G %a' {CONFIG}") == "root:surehook 640"
        assert commit in machine(f"git ls-remote {remote}")
        assert len(machine.surehook(f"delivery list --commit {commit}")) == 1

    def process_id(unit="surehook"):
        return machine(f"systemctl show --value --property=MainPID {unit}")

    # The service must still be able to read a key file that root has extended.
    machine("surehook key generate --add /etc/surehook/default-master.key; surehook key rotate")
    before = process_id()
    machine("dpkg --install /mnt/upgrade/*.deb")
    check_data()
    assert process_id() != before
    assert process_id("surehook-receive") == "0"

    machine("dpkg --remove surehook; test ! -e /usr/bin/surehook; test ! -e /var/lib/surehook/postgres/postmaster.pid")
    assert process_id() == "0"
    machine("dpkg --install /mnt/upgrade/*.deb; systemctl start surehook")
    check_data()

    machine(f"dpkg --purge surehook; test ! -e {CONFIG}")
    machine(f"dpkg --install /mnt/upgrade/*.deb; cat ~/edited >{CONFIG}; systemctl start surehook")
    check_data()
