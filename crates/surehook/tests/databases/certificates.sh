#!/bin/sh
# Creates the certificates of the database tests in the current directory. Most share the key any.key.
set -eu
umask 077

for key in any ca other middle; do
    openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$key.key"
done

# NAME KEY COMMON_NAME [OPTION...]
self_signed() {
    name=$1 key=$2 subject=$3
    shift 3
    openssl req -x509 -key "$key.key" -subj "/CN=$subject" -days 2 -out "$name.crt" "$@"
    [ "$name" = "$key" ] || cp "$key.key" "$name.key"
}

# NAME KEY COMMON_NAME ISSUER [EXTENSIONS]. Without extensions, OpenSSL 3.0 writes X.509 version 1.
issue() {
    printf '%s\n' "${5:-}" >extensions
    openssl req -new -key "$2.key" -subj "/CN=$3" |
        openssl x509 -req -CA "$4.crt" -CAkey "$4.key" -days 2 ${5:+-extfile extensions} -out "$1.crt"
    [ "$4" = ca ] || cat "$4.crt" >>"$1.crt"
    [ "$1" = "$2" ] || cp "$2.key" "$1.key"
}

self_signed ca ca 'Test CA'
self_signed other other 'Test CA'
openssl genpkey -algorithm RSA -out rsa.key
self_signed self rsa localhost
self_signed debian rsa localhost -addext subjectAltName=DNS:localhost -extensions v3_req
issue modern any ignored ca subjectAltName=DNS:localhost
issue client any certified ca
issue version1 any localhost ca
issue common_name any localhost ca basicConstraints=CA:FALSE
issue overridden any localhost ca subjectAltName=DNS:elsewhere.test
issue client_only any localhost ca extendedKeyUsage=clientAuth
issue middle middle Intermediate ca basicConstraints=critical,CA:TRUE,pathlen:0
issue chained any localhost middle
issue below other Below middle basicConstraints=critical,CA:TRUE
issue too_deep any localhost below
issue by_leaf other localhost modern
issue by_version1 other localhost client
issue constrained middle Constrained ca 'basicConstraints=critical,CA:TRUE
nameConstraints=permitted;DNS:allowed.test'
issue outside any db.forbidden.test constrained basicConstraints=CA:FALSE

cat >ca.conf <<'END'
[ca]
default_ca = ca
database = index
crlnumber = number
serial = serial
new_certs_dir = .
unique_subject = no
default_md = sha256
default_crl_days = 2
policy = policy
[policy]
commonName = supplied
END
: >index
echo 01 | tee serial >number
authority() { openssl ca -config ca.conf -cert ca.crt -keyfile ca.key "$@"; }
cp any.key expired.key
openssl req -new -key expired.key -subj /CN=localhost -out expired.csr
authority -batch -notext -startdate 200101000000Z -enddate 200102000000Z -in expired.csr -out expired.crt
authority -gencrl -out empty.crl
authority -revoke modern.crt
authority -revoke version1.crt
authority -gencrl -out revoked.crl
mkdir crls
cp revoked.crl crls/
openssl rehash crls
openssl pkey -in client.key -outform DER -out client.der
install -m 644 client.key readable.key
