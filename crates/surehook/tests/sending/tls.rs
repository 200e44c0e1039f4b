//! TLS handshakes with an OpenSSL server.

use std::path::Path;
use std::process::Stdio;

use surehook_testkit::prerequisite;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::{add, attempts, enqueue, failure};
use crate::world::{World, program};

/// Every NAME.pem holds a certificate and its key.
const CERTIFICATES: &str = r#"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
for entry in ca=DNS:ca.test own=IP:127.0.0.1 misnamed=DNS:other.test; do
    name=${entry%=*}
    openssl req -x509 $key -subj "/CN=$name" -addext "subjectAltName=${entry#*=}" -keyout $name.key -out $name.crt
    cat $name.crt $name.key > $name.pem
done
openssl req $key -subj /CN=issued -addext subjectAltName=IP:127.0.0.1 -keyout issued.key -out issued.csr
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\npolicy=p\ncopy_extensions=copy\nunique_subject=no\n[p]\nCN=supplied\n' > ca.cnf
touch index
issue='openssl ca -batch -config ca.cnf -md sha256 -create_serial -outdir . -cert ca.crt -keyfile ca.key -in issued.csr'
$issue -days 2 -out issued.crt
$issue -startdate 20200101000000Z -enddate 20200102000000Z -out expired.crt
cat issued.crt issued.key > issued.pem
cat expired.crt issued.key > expired.pem
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -subj /CN=p521 -keyout p521.key -out p521.crt
cat p521.crt p521.key > p521.pem
$issue -days 2 -cert p521.crt -keyfile p521.key -out by-p521.crt
cat by-p521.crt issued.key > by-p521.pem
cp issued.pem old-ciphers.pem
"#;

const SERVER: &str = r#"
import http.server, ssl, sys
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1])
if sys.argv[1].endswith("old-ciphers.pem"):
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE-ECDSA-AES128-SHA256")
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
print(f"https://127.0.0.1:{server.server_port}/", flush=True)
server.serve_forever()
"#;

async fn world_with_certificates() -> Option<World> {
    prerequisite::programs(&["openssl", "python3"]).then_some(())?;
    let world = World::new().await;
    let output = Command::new("sh").args(["-ec", CERTIFICATES]).current_dir(world.data()).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(world)
}

fn pem(world: &World, name: &str) -> String {
    format!("{}/{name}.pem", world.data().display())
}

async fn https_server(world: &World, certificate: &str) -> (Child, String) {
    let mut command = Command::new("python3");
    command.args(["-c", SERVER, &pem(world, certificate)]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    let url = BufReader::new(child.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    (child, url)
}

/// Whether private mount namespaces are available. Otherwise the calling test is skipped.
pub(super) fn can_mount() -> bool {
    let output = std::process::Command::new("unshare").args(["--mount", "true"]).output();
    let available = output.is_ok_and(|output| output.status.success());
    if !available {
        prerequisite::skip("unshare --mount");
    }
    available
}

/// Starts a worker that alone sees `source` at the system path `target`.
pub(super) fn worker_with_mount(world: &World, source: &Path, target: &str) -> Child {
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "sh", "-ec", r#"mount --no-mtab --bind "$1" "$2"; exec "$0" worker"#, program()])
        .arg(source)
        .arg(target);
    command.env("SUREHOOK_CONFIG", "/dev/null");
    command.env("SUREHOOK_DATA", world.data()).env("SUREHOOK_DATABASE_URL", &world.database_url);
    command.env_remove("SSL_CERT_DIR").envs(world.environment.iter().cloned());
    let log = std::fs::File::create(world.data().join("log")).unwrap();
    command.stdout(Stdio::null()).stderr(log).kill_on_drop(true).spawn().unwrap()
}

#[tokio::test]
async fn a_ca_file_adds_trust_but_names_and_dates_are_still_checked() {
    let Some(world) = world_with_certificates().await else { return };
    let _server = world.serve();
    let mut receivers = Vec::new();
    for (served, trusted, expected) in [
        ("own", "own", ""),
        ("issued", "ca", ""),
        ("issued", "issued", ""),
        ("own", "ca", "--ca-file"),
        ("issued", "own", "--ca-file"),
        ("misnamed", "misnamed", "not valid for name 127.0.0.1, only for other.test"),
        ("by-p521", "p521", "p-521 ca"),
        ("by-p521", "by-p521", ""),
        ("p521", "p521", "p-521 key"),
        ("old-ciphers", "ca", "old ciphers"),
        ("expired", "ca", "expired at 2020-01-02"),
        ("expired", "expired", "expired"),
    ] {
        let (receiver, url) = https_server(&world, served).await;
        receivers.push(receiver);
        let name = format!("{served}-{trusted}");
        add(&world, &name, &url, &["--ca-file", &pem(&world, trusted)]);
        enqueue(&world, &name, "{}").await;
        let error = attempts(&world, &name, "error", 1).await[0].to_lowercase();
        assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{name}: {error}");
    }
}

#[tokio::test]
async fn certificates_are_stored_without_keys_and_apply_to_one_endpoint() {
    let Some(world) = world_with_certificates().await else { return };
    let (_receiver, url) = https_server(&world, "own").await;
    let path = pem(&world, "own");
    assert!(add(&world, "ci", &url, &["--ca-file", &path]).contains("CN=own"));
    assert_eq!(world.count("SELECT count(*) FROM endpoints WHERE ca_certificates LIKE '%PRIVATE KEY%'").await, 0);
    std::fs::write(&path, "not a certificate").unwrap();
    let other = ["endpoint", "add", "other", "--repo", "*", "--url", &url, "--allow-private", "--ca-file", &path];
    assert!(failure(&world, &other).contains("no certificate found"));
    add(&world, "other", &url, &[]);
    let _server = world.serve();
    enqueue(&world, "ci", "{}").await;
    assert_eq!(attempts(&world, "ci", "outcome", 1).await, ["success"]);
    enqueue(&world, "other", "{}").await;
    assert!(attempts(&world, "other", "error", 1).await[0].contains("not trusted"));
    world.run(&["endpoint", "set", "ci", "--no-ca-file"]);
    enqueue(&world, "ci", "{}").await;
    assert!(attempts(&world, "ci", "error", 2).await[1].contains("not trusted"));
}

#[tokio::test]
async fn ssl_cert_file_adds_to_the_system_roots() {
    let Some(mut world) = world_with_certificates().await.filter(|_| can_mount()) else { return };
    let system = world.data().join("system");
    std::fs::create_dir(&system).unwrap();
    std::fs::copy(pem(&world, "ca"), system.join("ca-certificates.crt")).unwrap();
    world.environment.push(("SSL_CERT_FILE", pem(&world, "own").into()));
    let _worker = worker_with_mount(&world, &system, "/etc/ssl/certs");
    for name in ["issued", "own"] {
        let (_receiver, url) = https_server(&world, name).await;
        add(&world, name, &url, &[]);
        enqueue(&world, name, "{}").await;
        assert_eq!(attempts(&world, name, "error", 1).await, [""], "{name}");
    }
}
