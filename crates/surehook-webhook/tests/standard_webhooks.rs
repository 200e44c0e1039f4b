//! Interoperability with the Standard Webhooks reference library, in both directions.

use surehook_webhook::{Secret, Secrets, Verifier, envelope, signature};
use uuid::Uuid;

fn now_s() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs().try_into().unwrap()
}

fn secrets() -> [Secret; 3] {
    [
        Secret::generate([7; 32]),
        Secret::parse("whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD").unwrap(),
        Secret::parse("a plain text that somebody chose").unwrap(),
    ]
}

#[test]
fn reference_library_accepts_our_signatures() {
    let body = "{\"message\":\"é \u{1f680}\"}\n".as_bytes();
    for secret in secrets() {
        let theirs = standardwebhooks::Webhook::new(&secret.standard_form()).unwrap();
        let rotating = Secrets { primary: Secret::parse("the old one").unwrap(), next: Some(secret.clone()) };
        for secrets in [Secrets::from(secret), rotating] {
            let mut headers = http::HeaderMap::new();
            for (name, value) in envelope::headers(Uuid::from_u128(1), now_s(), body, &secrets) {
                headers.insert(http::HeaderName::from_static(name), value.parse().unwrap());
            }
            theirs.verify(body, &headers).unwrap();
            assert!(theirs.verify(b"{}", &headers).is_err());
        }
    }
}

#[test]
fn accepts_signatures_of_the_reference_library() {
    let body = b"{\"a\": 1}";
    for secret in secrets() {
        let theirs = standardwebhooks::Webhook::new(&secret.standard_form()).unwrap();
        let signed = theirs.sign("an-id", 1_800_000_000, body).unwrap();
        assert_eq!(signature::standard_signature(&secret, "an-id", 1_800_000_000, body), signed);
        let x_signature = signature::x_signature(&secret, body);
        let headers = [
            (envelope::X_SIGNATURE, x_signature.as_bytes()),
            (envelope::X_WEBHOOK_ID, b"an-id"),
            (envelope::WEBHOOK_ID, b"an-id"),
            (envelope::WEBHOOK_TIMESTAMP, b"1800000000"),
            (envelope::WEBHOOK_SIGNATURE, signed.as_bytes()),
        ];
        let verified = Verifier::new(secret.into()).verify(headers, body, 1_800_000_010).unwrap();
        assert_eq!(verified.webhook_id, "an-id");
    }
}
