#!/bin/sh
# Signs and sends a sample push, and prints the status. The variables url, secret and id replace the defaults.
set -eu
url=${url:-http://127.0.0.1:9000/}
secret=${secret:-$(cat secret.txt)}
zeros=0000000000000000000000000000000000000000
printf '{"ref":"refs/heads/main","before":"%s","after":"%s"}' "$zeros" "$(printf 1%.0s $(seq 40))" > body.json
id=${id:-$(cat /proc/sys/kernel/random/uuid)}
time=$(date +%s)

# X-Signature: the key is the text of the secret.
x_signature=$(openssl dgst -sha256 -hmac "$secret" -r body.json | cut -d ' ' -f 1)

# webhook-signature: the key is the decoded part of a whsec_ secret, else the text.
case $secret in
    whsec_*) key=$(printf '%s' "${secret#whsec_}" | openssl base64 -d -A | od -An -v -tx1 | tr -d ' \n') ;;
    *) key=$(printf '%s' "$secret" | od -An -v -tx1 | tr -d ' \n') ;;
esac
signature=$({ printf '%s.%s.' "$id" "$time"; cat body.json; } |
    openssl dgst -sha256 -mac HMAC -macopt "hexkey:$key" -binary | openssl base64 -A)

curl --silent --show-error --output response.json --write-out '%{http_code}\n' "$url" \
    --header 'Content-Type: application/json' \
    --header "X-Signature: $x_signature" --header "X-Webhook-Id: $id" \
    --header "webhook-id: $id" --header "webhook-timestamp: $time" --header "webhook-signature: v1,$signature" \
    --data-binary @body.json
