//! A connection's credential, and the JSON Web Token with which a GitHub App proves its identity.

use jiff::{SignedDuration, Timestamp};
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, EncodingKey, Header, signature};
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::json;

/// GitHub rejects a JWT that was issued in its future.
const JWT_AGE: SignedDuration = SignedDuration::from_mins(5);
/// GitHub allows 10 minutes. Together with [`JWT_AGE`], this tolerates a clock that is 4 minutes off in either direction.
const JWT_VALIDITY: SignedDuration = SignedDuration::from_mins(5);

/// Lets `jsonwebtoken` sign with ring, which TLS already uses. Nothing here verifies a JWT.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: RsaSigner::boxed,
    verifier_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    key_utils: KeyUtils::new_unimplemented(),
};

/// What a connection authenticates with.
#[derive(Clone)]
pub enum Credential {
    /// An access token, which is sent as it is.
    Token(SecretString),
    /// A GitHub App, whose key obtains short-lived tokens.
    App(AppKey),
}

/// The identity of a GitHub App.
#[derive(Clone)]
pub struct AppKey {
    /// The app's id, which is positive.
    pub app_id: i64,
    /// The private key, as PEM.
    pub pem: SecretString,
}

impl Credential {
    /// `None` for a token.
    pub fn app_id(&self) -> Option<i64> {
        match self {
            Self::Token(_) => None,
            Self::App(key) => Some(key.app_id),
        }
    }

    /// Its name in messages: `token` or `app`.
    pub fn noun(&self) -> &'static str {
        match self {
            Self::Token(_) => "token",
            Self::App(_) => "app",
        }
    }

    /// The token or the private key.
    pub fn secret(&self) -> &SecretString {
        match self {
            Self::Token(token) => token,
            Self::App(key) => &key.pem,
        }
    }
}

impl PartialEq for Credential {
    fn eq(&self, other: &Self) -> bool {
        self.app_id() == other.app_id() && self.secret().expose_secret() == other.secret().expose_secret()
    }
}

impl From<&str> for Credential {
    fn from(token: &str) -> Self {
        Self::Token(token.into())
    }
}

impl AppKey {
    /// Fails unless the key can sign. The error never quotes it.
    pub fn check(&self) -> Result<(), &'static str> {
        self.jwt(Timestamp::UNIX_EPOCH).map(drop)
    }

    pub(super) fn jwt(&self, now: Timestamp) -> Result<SecretString, &'static str> {
        // It fails only if the provider is installed already.
        let _ = RING.install_default();
        // A key from an environment variable or from JSON often has escaped line breaks.
        let pem = SecretString::from(self.pem.expose_secret().replace("\\r", "").replace("\\n", "\n"));
        let der = PrivateKeyDer::from_pem_slice(pem.expose_secret().as_bytes())
            .map_err(|_| "expected the whole .pem file that GitHub generated, with its line breaks")?;
        let claims = json!({
            "iss": self.app_id, "iat": (now - JWT_AGE).as_second(), "exp": (now + JWT_VALIDITY).as_second(),
        });
        let jwt =
            jsonwebtoken::encode(&Header::new(Algorithm::RS256), &claims, &EncodingKey::from_rsa_der(der.secret_der()));
        jwt.map(SecretString::from).map_err(|_| "expected an unencrypted RSA key of 2048 to 4096 bits")
    }
}

struct RsaSigner(RsaKeyPair);

impl RsaSigner {
    /// GitHub generates PKCS #1, which some secret stores convert to PKCS #8.
    fn boxed(_: &Algorithm, key: &EncodingKey) -> jsonwebtoken::errors::Result<Box<dyn JwtSigner>> {
        match RsaKeyPair::from_der(key.as_bytes()).or_else(|_| RsaKeyPair::from_pkcs8(key.as_bytes())) {
            Ok(pair) => Ok(Box::new(Self(pair))),
            Err(rejection) => Err(ErrorKind::InvalidRsaKey(rejection.to_string()).into()),
        }
    }
}

impl signature::Signer<Vec<u8>> for RsaSigner {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, signature::Error> {
        let mut signed = vec![0; self.0.public().modulus_len()];
        let outcome = self.0.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signed);
        outcome.map(|()| signed).map_err(|_| signature::Error::new())
    }
}

impl JwtSigner for RsaSigner {
    fn algorithm(&self) -> Algorithm {
        Algorithm::RS256
    }
}
