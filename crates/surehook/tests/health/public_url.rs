//! The self-check of `public_url`, through a TLS proxy on the loopback address.

use std::process::Stdio;

use surehook_testkit::prerequisite;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::world::{NEVER, Running, World};

/// Every NAME.pem holds a certificate of the CA and its key.
const CERTIFICATES: &str = r#"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -subj /CN=ca -keyout ca.key -out ca.crt
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\npolicy=p\ncopy_extensions=copy\nunique_subject=no\n[p]\nCN=supplied\n' > ca.cnf
touch index
issue() {
    openssl req $key -subj /CN=$1 -addext subjectAltName=$2 -keyout $1.key -out $1.csr
    openssl ca -batch -config ca.cnf -md sha256 -create_serial -outdir . -cert ca.crt -keyfile ca.key -in $1.csr -out $1.crt $3
    cat $1.crt $1.key > $1.pem
}
issue valid IP:127.0.0.1 '-days 2'
issue misnamed DNS:other.test '-days 2'
issue expired IP:127.0.0.1 '-startdate 20200101000000Z -enddate 20200102000000Z'
"#;

/// For each connection, the file `proxy` names the certificate, and then a server's address or a status to respond with.
const PROXY: &str = r#"
import contextlib, socket, ssl
listener = socket.create_server(("127.0.0.1", 0))
print(f"https://127.0.0.1:{listener.getsockname()[1]}", flush=True)
while True:
    client, _ = listener.accept()
    certificate, target = open("proxy").read().split()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{certificate}.pem")
    with contextlib.suppress(OSError), context.wrap_socket(client, server_side=True) as client:
        request = client.recv(65536)
        if target.isdigit():
            client.sendall(f"HTTP/1.1 {target} X\r\nContent-Length: 7\r\n\r\nSign in".encode())
            continue
        with socket.create_connection(target.split(":")) as server:
            server.sendall(request.replace(b"\r\n", b"\r\nConnection: close\r\n", 1))
            client.sendall(server.makefile("rb").read())
"#;

const FAILURES_MIN: usize = 7;

async fn start_proxy(world: &World) -> (Child, String) {
    let output = Command::new("sh").args(["-ec", CERTIFICATES]).current_dir(world.data()).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut command = Command::new("python3");
    command.args(["-c", PROXY]).current_dir(world.data()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().unwrap();
    let url = BufReader::new(child.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    (child, url)
}

fn serve(world: &World, url: &str) -> Running {
    world.start_with(&world.database_url, &["serve", "--listen=127.0.0.1:0", "--public-url", url])
}

/// Configures the proxy, runs the check this often, and returns the cause of the open alert.
async fn check(world: &World, proxy: &str, times: usize) -> Option<String> {
    std::fs::write(world.data().join("proxy"), proxy).unwrap();
    for _ in 0..times {
        world.run_loop("public_url").await;
    }
    let stored = "SELECT max(failure_cause) FROM public_urls";
    let stored: Option<String> = world.sql.query_one(stored, &[]).await.unwrap().get(0);
    let alert = "SELECT max(cause) FROM alerts WHERE kind = 'self_check_failing' AND name <> '' AND resolved_at IS NULL
                    AND details LIKE '%public_url%'";
    let agree = format!(
        "SELECT (({alert}) IS NOT DISTINCT FROM (SELECT max(failure_cause) FROM public_urls))::integer::bigint"
    );
    world.until("the alert", &agree).await;
    stored
}

#[tokio::test]
async fn a_public_url_that_has_led_here_is_reported_with_its_cause() {
    if !prerequisite::programs(&["openssl", "python3"]) {
        return;
    }
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_loop_interval("public_url", NEVER);
    world.set_loop_interval("health", std::time::Duration::from_millis(300));
    let (mut proxy, url) = start_proxy(&world).await;
    world.environment.push(("SSL_CERT_FILE", world.data().join("ca.crt")));
    let mut first = serve(&world, &url);
    assert_eq!(check(&world, "valid 200", FAILURES_MIN).await, None, "a sign-in page has always been in front");
    assert_eq!(world.count("SELECT count(*) FROM public_urls").await, 0);

    // A load balancer can choose any server of the installation.
    let second = serve(&world, &url);
    let working = format!("valid {}", second.address);
    assert_eq!(check(&world, &working, 1).await, None);
    assert_eq!(check(&world, "valid 502", FAILURES_MIN - 1).await, None, "the proxy restarts");
    assert_eq!(check(&world, &working, 1).await, None);

    first.signal("TERM");
    first.ended().await;
    assert_eq!(check(&world, "valid 502", FAILURES_MIN).await.as_deref(), Some("http_502"), "the next server knows it");
    for (proxy, cause) in [
        ("misnamed 200", "certificate_name"),
        ("expired 200", "certificate_expired"),
        ("valid 200", "invalid_response"),
    ] {
        assert_eq!(check(&world, proxy, 1).await.as_deref(), Some(cause));
    }
    assert_eq!(check(&world, &working, 1).await, None);

    proxy.kill().await.unwrap();
    assert_eq!(check(&world, "", FAILURES_MIN).await.as_deref(), Some("connection_refused"));
    assert_eq!(second.get("/readyz/git").await.0, 200);
}
