# A deploy hook that responds only when deploy.sh has ended. `?site=NAME` selects the directory $SITES/NAME.
- id: deploy
  execute-command: '{{ getenv "SCRIPT" }}'
  include-command-output-in-response: true
  trigger-rule-mismatch-http-response-code: 403
  pass-arguments-to-command:
    - {source: url, name: site}
    - {source: payload, name: ref}
    - {source: payload, name: after}
  trigger-rule:
    match:
      type: payload-hmac-sha256
      secret: '{{ getenv "SECRET" }}'
      parameter: {source: header, name: X-Signature}
