# One hook per format. Each responds with the ref and the commit that its command received.
- &hook
  id: native
  execute-command: /bin/echo
  include-command-output-in-response: true
  trigger-rule-mismatch-http-response-code: 403
  pass-arguments-to-command:
    - {source: payload, name: ref}
    - {source: payload, name: after}
  trigger-rule:
    match:
      type: payload-hmac-sha256
      secret: '{{ getenv "SECRET" }}'
      parameter: {source: header, name: X-Signature}
- <<: *hook
  id: github
  trigger-rule:
    and:
      - match:
          type: payload-hmac-sha256
          secret: '{{ getenv "SECRET" }}'
          parameter: {source: header, name: X-Hub-Signature-256}
      - match: {type: value, value: push, parameter: {source: header, name: X-GitHub-Event}}
- <<: *hook
  id: gitea
  trigger-rule:
    match:
      type: payload-hmac-sha256
      secret: '{{ getenv "SECRET" }}'
      parameter: {source: header, name: X-Gitea-Signature}
- <<: *hook
  id: gitlab
  trigger-rule:
    match:
      type: value
      value: '{{ getenv "SECRET" }}'
      parameter: {source: header, name: X-Gitlab-Token}
