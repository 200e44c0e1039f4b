//! Receiver failures and their effect on deliveries.

use std::time::Duration;

use crate::common::{DEADLINE, Outbox, settings};
use surehook_outbox::{NewEvent, Rendering, WorkerSettings, enqueue_many};
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

#[tokio::test]
async fn each_failure_is_retried_and_its_error_recorded() {
    let cases = [
        (MockResponse::status(500), "HTTP 500 Internal Server Error"),
        (MockResponse::status(404), "HTTP 404 Not Found"),
        (MockResponse::status(408), "HTTP 408"),
        (MockResponse::status(425), "HTTP 425"),
        (MockResponse::status(429), "HTTP 429"),
        (MockResponse::status(502), "HTTP 502"),
        (MockResponse::status(503), "HTTP 503"),
        (MockResponse::status(504), "HTTP 504"),
        (MockResponse::Close, "closed"),
        (MockResponse::Reset, "reset"),
        (MockResponse::Hang, "no response within 5s"),
        (MockResponse::HalfHead, ""),
        (MockResponse::Garbage, "invalid HTTP"),
    ];
    let outbox = Outbox::new().await;
    let mut receivers = Vec::new();
    for (number, (response, _)) in cases.iter().enumerate() {
        // Only a hanging receiver may run into the timeout.
        let timeout = if matches!(response, MockResponse::Hang) { "timeout_ms = 5000" } else { "timeout_ms = 120000" };
        let receiver = Receiver::with_responses([response.clone()], MockResponse::status(200)).await;
        outbox.endpoint(&format!("ci-{number}"), &receiver.url("/"), timeout).await;
        receivers.push(receiver);
    }
    outbox.record_event("a", "{\"z\":1,\"a\":\"é\"}").await;
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;

    for (number, (response, expected)) in cases.iter().enumerate() {
        let requests = receivers[number].requests();
        assert_eq!(requests.len(), 2, "{response:?}");
        assert_eq!(requests[0].body, requests[1].body, "{response:?}");
        for header in ["x-webhook-id", "x-signature"] {
            assert_eq!(requests[0].header(header), requests[1].header(header), "{response:?}");
        }
        let sql = "SELECT status, attempts, last_error FROM outbox_status WHERE endpoint_name = $1";
        let row = outbox.sql.query_one(sql, &[&format!("ci-{number}")]).await.unwrap();
        assert_eq!((row.get::<_, &str>(0), row.get::<_, i32>(1)), ("published", 2), "{response:?}");
        let error: &str = row.get(2);
        assert!(error.contains(expected) && !error.is_empty(), "{response:?}: {error}");
    }
}

#[tokio::test]
async fn retry_after_delays_the_next_attempt() {
    let outbox = Outbox::new().await;
    let mut busy = std::collections::HashSet::new();
    let receiver = Receiver::start(move |r| {
        let is_first = busy.insert(r.text().to_owned());
        if is_first { MockResponse::with_header(429, "Retry-After", r.text()) } else { MockResponse::status(200) }
    })
    .await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let in_five_minutes =
        "to_char((now() + interval '5 minutes') AT TIME ZONE 'UTC', 'Dy, DD Mon YYYY HH24:MI:SS \"GMT\"')";
    let date: String = outbox.sql.query_one(&format!("SELECT {in_five_minutes}"), &[]).await.unwrap().get(0);
    for value in ["120", &date, "999999999", "Thu, 01 Jan 2015 00:00:00 GMT", "-1", "banana"] {
        outbox.record_event(value, value).await;
    }
    let worker = outbox.worker();
    outbox.until("SELECT count(DISTINCT lane_id) = 6 FROM outbox_attempts").await;
    // What names no time to come is tried again as if nothing had been said.
    outbox.until("SELECT count(*) >= 3 FROM outbox_status WHERE status = 'published'").await;
    worker.stop().await;
    for (value, named) in [
        ("120", "a.started_at + interval '2 minutes'"),
        (&date, &format!("timestamptz '{date}'")),
        ("999999999", "a.started_at + interval '1 hour'"),
    ] {
        let later = format!(
            "SELECT extract(epoch FROM l.ready_at - ({named}))::float8
               FROM outbox_lanes AS l JOIN outbox_attempts AS a ON a.lane_id = l.lane_id
              WHERE l.ordering_key = $1 AND a.attempt = 1"
        );
        let later_s: Option<f64> = outbox.sql.query_one(&later, &[&value]).await.unwrap().get(0);
        // A tenth of an hour is chance; the rest is for a slow machine.
        assert!(later_s.is_some_and(|s| (0.0..400.0).contains(&s)), "{value}: {later_s:?} s after the time named");
    }
}

#[tokio::test]
async fn status_2xx_succeeds_however_the_body_ends() {
    for response in [
        MockResponse::status(204),
        MockResponse::Endless,
        MockResponse::Drip { interval: Duration::from_millis(50) },
        MockResponse::HalfBody { code: 200 },
        MockResponse::Status { code: 200, headers: vec![], body: vec![0; 100_000] },
    ] {
        let what = format!("{response:?}");
        let outbox = Outbox::new().await;
        // This timeout ends before the two seconds for which a body is read.
        let timeout = if matches!(response, MockResponse::Drip { .. }) { "timeout_ms = 1900" } else { "" };
        let receiver = Receiver::with_responses([response], MockResponse::status(500)).await;
        outbox.endpoint("ci", &receiver.url("/"), timeout).await;
        outbox.record_event("a", "{}").await;
        let worker = outbox.worker();
        outbox.drained().await;
        worker.stop().await;
        assert_eq!(outbox.states().await, [("published".to_owned(), 1)], "{what}");
        let kept = outbox.count("SELECT max(octet_length(response_body))::bigint FROM outbox_attempts").await;
        assert!(kept <= 16 * 1024, "{what}: {kept} bytes kept");
        assert_eq!(outbox.count("SELECT count(*) FROM outbox_attempts").await, 1, "{what}");
    }
}

#[tokio::test]
async fn response_with_nul_bytes_is_recorded() {
    let outbox = Outbox::new().await;
    let body = b"nul \0 and \xff\xfe".to_vec();
    let receiver = Receiver::with_responses(
        [MockResponse::Status { code: 500, headers: vec![], body: body.clone() }],
        MockResponse::status(200),
    )
    .await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    outbox.record_event("a", "{}").await;
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    let kept = outbox.sql.query_one("SELECT response_body FROM outbox_attempts WHERE attempt = 1", &[]).await.unwrap();
    assert_eq!(kept.get::<_, Vec<u8>>(0), body);
}

#[tokio::test]
async fn redirects_are_never_followed() {
    let outbox = Outbox::new().await;
    let trap = Receiver::accepting().await;
    let url = trap.url("/login");
    let redirects = [301, 302, 303, 307, 308].map(|code| MockResponse::with_header(code, "Location", &url));
    let receiver = Receiver::with_responses(redirects, MockResponse::status(200)).await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    outbox.record_event("a", "{}").await;
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 1 FROM outbox_dlq").await;
    outbox.drained().await;
    worker.stop().await;
    assert_eq!((trap.requests().len(), receiver.requests().len()), (0, 5));
    let codes = outbox.sql.query("SELECT status_code FROM outbox_attempts ORDER BY attempt", &[]).await.unwrap();
    assert_eq!(codes.iter().map(|row| row.get::<_, i32>(0)).collect::<Vec<_>>(), [301, 302, 303, 307, 308]);
}

#[tokio::test]
async fn five_rejections_dead_letter_the_head_and_the_lane_continues() {
    let outbox = Outbox::new().await;
    let receiver =
        Receiver::start(|r| if r.text() == "bad" { MockResponse::status(500) } else { MockResponse::status(200) })
            .await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    outbox.record_event("a", "bad").await;
    outbox.record_event("a", "good").await;
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(outbox.states().await, [("failed".to_owned(), 1), ("published".to_owned(), 1)]);
    let letter = outbox.sql.query_one("SELECT * FROM outbox_dlq", &[]).await.unwrap();
    assert_eq!((letter.get::<_, &str>("reason"), letter.get::<_, i32>("attempts")), ("max_attempts", 5));
    assert_eq!(
        (letter.get::<_, Vec<u8>>("body"), letter.get::<_, Option<i32>>("last_status_code")),
        (b"bad".to_vec(), Some(500))
    );
    assert_eq!(receiver.requests().iter().filter(|r| r.text() == "bad").count(), 5);
}

#[tokio::test]
async fn on_dead_block_stops_the_lane_at_a_dead_letter() {
    let outbox = Outbox::new().await;
    let receiver =
        Receiver::start(|r| if r.text() == "bad" { MockResponse::status(400) } else { MockResponse::status(200) })
            .await;
    outbox.endpoint("ci", &receiver.url("/"), "on_dead = 'block'").await;
    outbox.record_event("a", "bad").await;
    outbox.record_event("a", "good").await;
    outbox.record_event("b", "good too").await;
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 1 FROM outbox_lanes WHERE ready_at = 'infinity'").await;
    outbox.until("SELECT count(*) = 1 FROM outbox_lanes WHERE ready_at IS NOT NULL").await;
    worker.stop().await;
    assert_eq!(receiver.requests().iter().filter(|r| r.text() == "good").count(), 0);
    assert_eq!(
        outbox.states().await,
        [("failed".to_owned(), 1), ("pending".to_owned(), 1), ("published".to_owned(), 1)]
    );
}

#[tokio::test]
async fn receiver_outage_kills_no_delivery_and_keeps_the_order() {
    let outbox = Outbox::new().await;
    let (_reservation, address) = surehook_testkit::receiver::reserve_port();
    outbox.endpoint("ci", &format!("http://{address}/"), "max_unanswered = 5").await;
    let worker = outbox.worker();
    for n in 0..50 {
        outbox.record_event("a", &format!("{n:02}")).await;
    }
    outbox.until("SELECT attempts >= 12 FROM outbox_lanes").await;
    let receiver = Receiver::start_at(address, |_| MockResponse::status(200)).await;
    outbox.drained().await;
    worker.stop().await;
    let bodies: Vec<String> = receiver.requests().iter().map(|r| r.text().to_owned()).collect();
    assert_eq!(bodies, (0..50).map(|n| format!("{n:02}")).collect::<Vec<_>>());
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq").await, 0);
}

#[tokio::test]
async fn counting_every_transient_failure_dead_letters_at_the_limit() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::Close).await;
    outbox.endpoint("ci", &receiver.url("/"), "max_unanswered = 5, count_every_silence = true").await;
    outbox.record_event("a", "{}").await;
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    let letter = outbox.sql.query_one("SELECT reason, attempts FROM outbox_dlq", &[]).await.unwrap();
    assert_eq!((letter.get::<_, &str>(0), letter.get::<_, i32>(1)), ("max_unanswered", 5));
}

#[tokio::test]
async fn transient_failures_count_while_other_lanes_succeed() {
    let outbox = Outbox::new().await;
    let receiver =
        Receiver::start(|r| if r.text() == "bad" { MockResponse::Close } else { MockResponse::status(200) }).await;
    outbox.endpoint("ci", &receiver.url("/"), "max_unanswered = 2, retry_max_delay_ms = 1200").await;
    outbox.record_event("bad lane", "bad").await;
    let worker = outbox.worker();
    surehook_testkit::eventually(DEADLINE, async || {
        outbox.record_event("good lane", "good").await;
        (outbox.count("SELECT count(*) FROM outbox_dlq WHERE reason = 'max_unanswered'").await == 1).then_some(())
    })
    .await;
    worker.stop().await;
}

#[tokio::test]
async fn status_410_pauses_the_endpoint_and_keeps_pending_deliveries() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(410)], MockResponse::status(200)).await;
    let id = outbox.endpoint("ci", &receiver.url("/"), "").await;
    outbox.record_event("a", "1").await;
    outbox.record_event("a", "2").await;
    let worker = outbox.worker();
    outbox.until("SELECT state = 'paused' FROM endpoints").await;
    assert_eq!(outbox.pending().await, 2);
    outbox.sql.execute("UPDATE endpoints SET state = 'active' WHERE endpoint_id = $1", &[&id]).await.unwrap();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(
        receiver.requests().iter().map(surehook_testkit::receiver::Request::text).collect::<Vec<_>>(),
        ["1", "1", "2"]
    );
}

#[tokio::test]
async fn status_409_succeeds_if_configured() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(409)).await;
    outbox.endpoint("ci", &receiver.url("/"), "conflict = 'success'").await;
    outbox.record_event("a", "{}").await;
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(outbox.states().await, [("published".to_owned(), 1)]);
    assert_eq!(
        outbox.count("SELECT count(*) FROM outbox_attempts WHERE outcome = 'conflict' AND status_code = 409").await,
        1
    );
}

#[tokio::test]
async fn hanging_endpoint_starves_no_other_and_holds_no_transaction() {
    let outbox = Outbox::new().await;
    let hole = Receiver::start(|_| MockResponse::Hang).await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("hole", &hole.url("/"), "timeout_ms = 120000, event_types = '{Swallowed}'").await;
    outbox.endpoint("healthy", &receiver.url("/"), "event_types = '{Happened}'").await;
    outbox
        .sql
        .execute("SELECT count(*) FROM (SELECT outbox_enqueue('Swallowed', 'key-' || i, 'x') FROM generate_series(1, 200) AS i) AS e", &[])
        .await
        .unwrap();
    let worker = outbox.worker_with(WorkerSettings { grace: Duration::ZERO, ..settings() });
    hole.wait_for(8).await;
    let hanging_since: jiff::Timestamp = outbox.sql.query_one("SELECT clock_timestamp()", &[]).await.unwrap().get(0);
    for n in 0..10 {
        outbox.record_event("a", &n.to_string()).await;
    }
    receiver.wait_for(10).await;
    outbox.until("SELECT count(*) = 10 FROM outbox_status WHERE status = 'published'").await;
    // A transaction that spanned one of the hanging requests would stay open for longer than this wait.
    let open = format!(
        "SELECT count(*) = 0 FROM pg_stat_activity
          WHERE datname = current_database() AND backend_type = 'client backend' AND xact_start < '{hanging_since}'"
    );
    outbox.until(&open).await;
    let ended = outbox.count("SELECT count(*) FROM outbox_attempts WHERE outcome <> 'success'").await;
    assert_eq!((hole.requests().len(), ended), (8, 0), "the hole has its own share and no more, and still holds it");
    worker.stop().await;
    let charged = outbox.count("SELECT count(*) FROM outbox_attempts WHERE outcome <> 'success'").await;
    assert_eq!(charged, 0, "what was abandoned at the stop is charged to nobody");
    outbox.until("SELECT count(*) = 0 FROM outbox_lanes WHERE owner IS NOT NULL").await;
}

#[tokio::test]
async fn invalid_request_is_dead_lettered_without_blocking_other_endpoints() {
    for (settings, expected) in [
        ("url = 'http://'", "URL"),
        ("url = 'http://exa mple/'", "URL"),
        ("url = 'http://[::1/'", "URL"),
        (r#"headers = '{"bad name": "x"}'"#, "header name"),
        (r#"headers = '{"x-y": "a\nb"}'"#, "value of header"),
        ("secret = 'é'", "secret"),
        ("format = 'pagerduty'", "the body is not a JSON object"),
    ] {
        let outbox = Outbox::new().await;
        let receiver = Receiver::accepting().await;
        outbox.endpoint("bad", &receiver.url("/"), settings).await;
        outbox.endpoint("good", &receiver.url("/"), "").await;
        let mut session = outbox.database.session().await.unwrap();
        let transaction = session.transaction().await.unwrap();
        let event = NewEvent { event_type: "Happened", aggregate_id: "a", payload: b"{}", ..NewEvent::default() };
        let half =
            Rendering { event: 0, format: "pagerduty", webhook_name: "page", headers: "{}", body: b"{\"half\":" };
        enqueue_many(&transaction, &[event], Some(&["pagerduty"]), &[half]).await.unwrap();
        transaction.commit().await.unwrap();
        let worker = outbox.worker();
        outbox.drained().await;
        worker.stop().await;
        assert_eq!(receiver.requests().len(), 1, "{settings}");
        let letter = outbox.sql.query_one("SELECT last_error FROM outbox_dlq", &[]).await.unwrap();
        assert!(letter.get::<_, &str>(0).contains(expected), "{settings}: {}", letter.get::<_, &str>(0));
    }
}

#[tokio::test]
async fn private_address_is_refused_at_connect_time_and_the_delivery_stays_pending() {
    // Only spellings of the test's own listener. The unit test in address.rs classifies the other ranges.
    for host in ["127.0.0.1", "localhost", "[::1]", "[::ffff:127.0.0.1]", "0x7f.1", "127.1"] {
        let outbox = Outbox::new().await;
        let receiver = Receiver::accepting().await;
        let url = format!("http://{host}:{}/", receiver.address().port());
        outbox.endpoint("ci", &url, "allow_private = false").await;
        outbox.record_event("a", "{}").await;
        let worker = outbox.worker();
        outbox.until("SELECT count(*) >= 1 FROM outbox_attempts").await;
        worker.stop().await;
        let row = outbox.sql.query_one("SELECT last_error, status FROM outbox_status", &[]).await.unwrap();
        assert!(row.get::<_, &str>(0).contains("not a public address"), "{host}: {}", row.get::<_, &str>(0));
        assert_eq!((row.get::<_, &str>(1), receiver.connections()), ("pending", 0), "{host}");
    }
}

/// Answers like a plain HTTP server to those who speak TLS to it.
async fn respond_without_tls(listener: TcpListener) {
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let _ = stream.read(&mut [0; 4096]).await;
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    }
}

#[tokio::test]
async fn connection_failures_are_retried_and_marked_as_not_sent() {
    let outbox = Outbox::new().await;
    let plain = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let not_listening = tokio::net::TcpSocket::new_v4().unwrap();
    not_listening.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let refusing = not_listening.local_addr().unwrap();
    let endpoints: [(&str, &str, &str); 4] = [
        // The label is too long for DNS, so the lookup fails without a query.
        ("name", &format!("http://{}.invalid/", "x".repeat(64)), "cannot resolve"),
        ("network", &format!("http://{refusing}/"), &format!("cannot connect to {refusing}")),
        ("tls", &format!("https://{}/", plain.local_addr().unwrap()), "does not use TLS on this port"),
        ("silent", &format!("https://{}/", silent.local_addr().unwrap()), "no connection within 200ms"),
    ];
    for (name, url, _) in endpoints {
        outbox.endpoint(name, url, if name == "silent" { "timeout_ms = 200" } else { "" }).await;
    }
    tokio::spawn(respond_without_tls(plain));
    outbox.record_event("a", "{}").await;
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 4 FROM outbox_lanes WHERE attempts >= 2").await;
    for (name, _, expected) in endpoints {
        let sql = "SELECT s.status, l.may_have_arrived, a.outcome, a.error FROM outbox_status AS s
                     JOIN outbox_lanes AS l ON l.lane_id = s.lane_id JOIN outbox_attempts AS a ON a.lane_id = s.lane_id
                    WHERE s.endpoint_name = $1 AND a.attempt = 2";
        let row = outbox.sql.query_one(sql, &[&name]).await.unwrap();
        assert_eq!(
            (row.get::<_, &str>(0), row.get(1), row.get::<_, &str>(2)),
            ("pending", false, "unanswered"),
            "{name}"
        );
        assert!(row.get::<_, &str>(3).contains(expected), "{name}: {}", row.get::<_, &str>(3));
    }
    worker.stop().await;
}

#[tokio::test]
async fn time_spent_queued_does_not_count_toward_max_age() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|request| match request.text() {
        "works" => MockResponse::status(200),
        _ => MockResponse::status(503),
    })
    .await;
    outbox.endpoint("ci", &receiver.url("/"), "retry_max_delay_ms = 3600000").await;
    let tried = |lane: &str, last: &str, due: &str| {
        format!(
            "UPDATE outbox_lanes SET attempts = 1, first_tried_at = now() - interval '4 days', updated_at = now() - interval '{last}',
                    ready_at = now() - interval '{due}' WHERE ordering_key = '{lane}'"
        )
    };
    for lane in ["waited", "alone", "tried"] {
        outbox.record_without_wake(lane, lane.as_bytes()).await;
    }
    // Its circuit was open; nothing got through since the last try; others got through all the time.
    outbox.sql.execute(&tried("waited", "4 days", "4 days"), &[]).await.unwrap();
    outbox.sql.execute(&tried("alone", "1 second", "0"), &[]).await.unwrap();
    outbox.sql.execute(&tried("tried", "1 hour", "0"), &[]).await.unwrap();
    let success = "INSERT INTO endpoint_successes SELECT endpoint_id, now() - interval '1 minute' FROM endpoints";
    outbox.sql.execute(success, &[]).await.unwrap();
    let worker = outbox.worker();
    outbox.until("SELECT count(DISTINCT lane_id) = 3 FROM outbox_attempts").await;
    worker.stop().await;
    let dead = outbox.sql.query("SELECT ordering_key, reason FROM outbox_dlq", &[]).await.unwrap();
    let dead: Vec<(&str, &str)> = dead.iter().map(|row| (row.get(0), row.get(1))).collect();
    assert_eq!(dead, [("tried", "max_age")]);
}

#[tokio::test]
async fn idle_endpoint_gets_a_lane_when_slow_ones_fill_the_limit() {
    let outbox = Outbox::new().await;
    let (slow, quick) = (Receiver::start(|_| MockResponse::Hang).await, Receiver::accepting().await);
    outbox.endpoint("slow", &slow.url("/"), "timeout_ms = 120000, event_types = '{Swallowed}'").await;
    outbox.endpoint("quick", &quick.url("/"), "event_types = '{Happened}'").await;
    let many = "SELECT count(outbox_enqueue('Swallowed', 'key-' || i, 'x')) FROM generate_series(1, 5) AS i";
    outbox.sql.execute(many, &[]).await.unwrap();
    let worker = outbox.worker_with(WorkerSettings { lanes_in_flight_max: 2, grace: Duration::ZERO, ..settings() });
    slow.wait_for(2).await;
    for n in 0..3 {
        outbox.record_without_wake("a", n.to_string().as_bytes()).await;
    }
    quick.wait_for(3).await;
    assert_eq!(slow.requests().len(), 2);

    // Lanes that look starved by a producer's locks may exceed the limit, but must leave room for the idle endpoint.
    outbox.sql.execute("SELECT FROM outbox_lanes WHERE owner IS NULL FOR UPDATE", &[]).await.unwrap();
    slow.wait_for(3).await;
    let claimed = "SELECT count(*) FROM outbox_lanes WHERE ordering_key LIKE 'key-%' AND owner IS NOT NULL";
    assert_eq!(outbox.count(claimed).await, 3);
    outbox.record_without_wake("a", b"3").await;
    quick.wait_for(4).await;
    assert_eq!(slow.requests().len(), 3);
    worker.stop().await;
}
