//! Mutual TLS with an OpenSSL server that requires a client certificate.

use std::process::Stdio;

use surehook_testkit::postgres::{self, Cluster, Settings};
use surehook_testkit::{DEADLINE, eventually, prerequisite};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::{add, attempts, enqueue, failure};
use crate::health::support::{assert_cleared, assert_reported};
use crate::world::{SECRET, World};

/// `alice` has an intermediate issuer, and `bob` a version 1 certificate where OpenSSL still issues them.
const CERTIFICATES: &str = r#"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
for name in ca server stranger; do
    openssl req -x509 $key -days 99 -subj /CN=$name -addext subjectAltName=IP:127.0.0.1 -keyout $name.key -out $name.crt
done
for name in issuer alice bob; do openssl req $key -subj /CN=$name -keyout $name.key -out $name.csr; done
issue() { openssl x509 -req -in $1.csr -CA $2.crt -CAkey $2.key -CAcreateserial -days $3 $4; }
echo basicConstraints=CA:TRUE > ca.ext
issue issuer ca 99 '-extfile ca.ext' > issuer.crt
issue alice issuer 99 > leaf.crt
cat leaf.crt issuer.crt > alice.crt
cat issuer.crt leaf.crt > reversed.crt
issue bob ca 99 > bob.crt
issue bob ca 2 > expiring.crt
cat bob.key bob.crt > bob.pem
openssl pkey -in bob.key -aes128 -passout pass:secret -out locked.key
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\npolicy=p\n[p]\nCN=supplied\n' > ca.cnf
touch index
openssl ca -batch -config ca.cnf -md sha256 -create_serial -outdir . -cert ca.crt -keyfile ca.key -in bob.csr \
    -startdate 20200101000000Z -enddate 20200102000000Z -out expired.crt
"#;

/// Keeps connections open, and appends the path and the client of each request to the file `requests`.
const SERVER: &str = r#"
import http.server, ssl
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        with open("requests", "a") as log:
            log.write(f"{self.path} {self.connection.getpeercert()['subject'][0][0][1]}\n")
        self.send_response(307 if self.path == "/moved" else 204)
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", "0")
        self.end_headers()
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("server.crt", "server.key")
context.load_verify_locations("ca.crt")
context.verify_mode = ssl.CERT_REQUIRED
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
print(f"https://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
"#;

struct Site {
    world: World,
    url: String,
    _receiver: Child,
}

impl Site {
    async fn start() -> Option<Self> {
        prerequisite::programs(&["openssl", "python3"]).then_some(())?;
        let world = World::new().await;
        let output = Command::new("sh").args(["-ec", CERTIFICATES]).current_dir(world.data()).output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut command = Command::new("python3");
        command.args(["-c", SERVER]).current_dir(world.data()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut receiver = command.kill_on_drop(true).spawn().unwrap();
        let url = BufReader::new(receiver.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
        Some(Self { world, url, _receiver: receiver })
    }

    /// The flags that trust the server and present these files: a certificate, and optionally a key.
    fn flags(&self, files: &[&str]) -> Vec<String> {
        let flag = |(flag, file): (&str, &&str)| format!("--{flag}={}/{file}", self.world.data().display());
        let flags = ["ca-file", "client-cert-file", "client-key-file"].into_iter();
        flags.zip(["server.crt"].iter().chain(files)).map(flag).collect()
    }

    fn add(&self, name: &str, files: &[&str]) -> String {
        add(&self.world, name, &format!("{}/{name}", self.url), &with(&[], &self.flags(files)))
    }

    fn requests(&self) -> Vec<String> {
        let log = std::fs::read_to_string(self.world.data().join("requests")).unwrap_or_default();
        log.lines().map(str::to_owned).collect()
    }
}

fn with<'a>(arguments: &[&'a str], flags: &'a [String]) -> Vec<&'a str> {
    arguments.iter().copied().chain(flags.iter().map(String::as_str)).collect()
}

#[tokio::test]
async fn each_endpoint_presents_only_its_own_certificate_and_its_expiry_alerts() {
    let Some(site) = Site::start().await else { return };
    let world = &site.world;
    assert!(site.add("a", &["alice.crt", "alice.key"]).contains("CN=alice"));
    site.add("b", &["bob.pem"]);
    site.add("moved", &["bob.pem"]);
    site.add("none", &[]);
    site.add("stranger", &["stranger.crt", "stranger.key"]);
    let server = world.serve_alerting();
    for (name, is_accepted) in [("a", true), ("b", true), ("none", false), ("stranger", false), ("moved", false)] {
        enqueue(world, name, "{}").await;
        assert_eq!(attempts(world, name, "outcome", 1).await[0] == "success", is_accepted, "{name}");
    }
    let mut requests = site.requests();
    requests.dedup();
    assert_eq!(requests, ["/a alice", "/b bob", "/moved bob"]);

    // The stored key serves a renewed certificate.
    world.run(&with(&["endpoint", "set", "b"], &site.flags(&["expiring.crt"])));
    let alert = assert_reported(&site.world, &server, "client_certificate_expiring").await;
    assert!(alert.to_string().contains("the client certificate of endpoint b expires at"), "{alert}");
    world.run(&["endpoint", "set", "b", "--no-client-cert"]);
    assert_cleared(world, &server, "client_certificate_expiring").await;
    enqueue(world, "b", "{}").await;
    assert_ne!(attempts(world, "b", "outcome", 2).await[1], "success");
}

#[tokio::test]
async fn the_key_is_validated_encrypted_and_never_shown() {
    let Some(mut site) = Site::start().await else { return };
    site.add("ci", &["alice.crt", "alice.key"]);
    for (files, expected) in [
        (&["bob.crt"][..], "does not belong"),
        (&["bob.crt", "alice.key"], "does not belong"),
        (&["bob.crt", "bob.crt"], "no valid private key"),
        (&["bob.key", "bob.crt"], "no certificate found"),
        (&["bob.crt", "locked.key"], "passphrase"),
        (&["reversed.crt", "alice.key"], "must come first"),
        (&["expired.crt", "bob.key"], "expired at 2020-01-02"),
        (&["missing.crt"], "Cannot read"),
    ] {
        let error = failure(&site.world, &with(&["endpoint", "set", "ci"], &site.flags(files)));
        assert!(error.contains(expected), "{files:?}: {error}");
    }
    assert!(failure(&site.world, &["endpoint", "set", "ci", "--url=http://127.0.0.1:1/"]).contains("https://"));

    let key = std::fs::read_to_string(site.world.data().join("alice.key")).unwrap();
    let line = key.lines().nth(2).unwrap();
    let plain = format!("SELECT count(*) FROM endpoints AS e WHERE strpos(e::text, '{line}') > 0");
    let master = site.world.data().join("master");
    site.world.run(&["key", "generate", master.to_str().unwrap()]);
    site.world.environment.push(("SUREHOOK_MASTER_KEY_FILE", master.clone()));
    let world = &site.world;
    for (command, plain_rows) in [
        (&["key", "encrypt"][..], 0),
        (&["endpoint", "set", "ci", "--max-attempts=2"], 0),
        (&["key", "generate", "--add", master.to_str().unwrap()], 0),
        (&["key", "rotate"], 0),
        (&["key", "decrypt"], 1),
    ] {
        world.run(command);
        assert_eq!(world.count(&plain).await, plain_rows, "{command:?}");
        assert!(!world.run(&["endpoint", "test", "ci", "--json"]).contains(line));
    }
    assert_eq!(site.requests(), ["/ci alice"; 5]);
    for command in [&["endpoint", "show", "ci", "--json"][..], &["audit", "list", "--json"]] {
        assert!(!world.run(command).contains(line), "{command:?}");
    }
}

#[tokio::test]
async fn the_watchdog_presents_the_certificate_of_an_alert_endpoint() {
    let Some(mut site) = Site::start().await else { return };
    let cluster = Cluster::start(Settings::default()).await;
    postgres::connect(&cluster.url("postgres")).await.batch_execute("CREATE DATABASE surehook").await.unwrap();
    site.world.database_url = cluster.url("surehook");
    site.world.enable_loop_control();
    let (world, url) = (&site.world, &site.url);
    for (name, files) in [("both", ["alice.crt", "alice.key"]), ("endpoint", ["bob.crt", "bob.key"])] {
        let target = format!("--url={url}/{name}");
        world.run(&with(&["endpoint", "add", name, "--alerts", "--allow-private", &target], &site.flags(&files)));
    }
    let config = world.data().join("watchdog.toml");
    let destination = format!("url = '{url}/both'\nsecret = '{SECRET}'\nallow_private = true");
    std::fs::write(&config, format!("[watchdog]\nevery_s = 1\ndatabase_unavailable_s = 2\n{destination}")).unwrap();
    let arguments = ["serve", "--listen=127.0.0.1:0", "--config", config.to_str().unwrap()];
    let _server = world.start_with(&world.database_url, &arguments);
    world.run_loop("watchdog").await;
    cluster.stop().await;
    for expected in ["/both alice", "/endpoint bob"] {
        eventually(DEADLINE, async || site.requests().contains(&expected.to_owned()).then_some(())).await;
    }
}
