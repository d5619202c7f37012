# The fields that 0.4.0 added to a service, except `imageUpdates`, which the stack notes has. It has no task.
apiVersion: quorate/v1
name: surviving
stack: surviving
replicas: 0
image: registry.example/surviving:1
imagePull: never
survive: node-loss
failoverTime: 40s
sharedPaths: [/mnt/nfs]
scratchPaths: [/var/cache/app]
placement: {group: host}
dependsOn: [{job: reader, optional: true, restart: true}]
volumes: {journal: {perSlot: true, replication: synchronous}}
mounts: ["journal:/journal"]
engine: {containerName: surviving}
postStart:
  - {exec: [/app/register], timeout: 20m, user: root, privileged: true, workdir: /app, env: {MODE: full}}
stop:
  preStop: {exec: [/app/deregister], user: "1000", workdir: /app, env: {MODE: quick}}
  hooks: [{exec: [/app/flush]}]
ports: {https: {container: 8443}}
routes:
  # The cluster has no ACME directory, so nothing is ordered.
  - {host: api.golden.example, path: /health, exactPath: true, tls: {acme: true, wildcard: true}}
  - {host: "*.preview.example", hostPattern: ^pr-, pathPattern: ^/.+/raw, protocol: h2, backendTls: {skipVerify: true}}
  - host: verified.example
    protocol: https
    backendTls:
      serverName: api.internal
      ca: |
        -----BEGIN CERTIFICATE-----
        MIIBhjCCASugAwIBAgIUI0hok7Hxc3uiH5AWbXddFqAWX6kwCgYIKoZIzj0EAwIw
        FzEVMBMGA1UEAwwMYXBpLmludGVybmFsMCAXDTI3MDEwMjEwMjE1OVoYDzIxMjYx
        MjA5MTAyMTU5WjAXMRUwEwYDVQQDDAxhcGkuaW50ZXJuYWwwWTATBgcqhkjOPQIB
        BggqhkjOPQMBBwNCAAQWzex5sI1KYiPwweF/OA4bgg9BA2HqJcPyYA3h0qqXCz1/
        8ZhAi5311CBj/OKTS4SCo0x/F2EIgaucxVCiHahjo1MwUTAdBgNVHQ4EFgQUNSNY
        lIBrTgXmkxujaAyhUPlVf1kwHwYDVR0jBBgwFoAUNSNYlIBrTgXmkxujaAyhUPlV
        f1kwDwYDVR0TAQH/BAUwAwEB/zAKBggqhkjOPQQDAgNJADBGAiEAqNnL3/wVU/VS
        vczFQocNPNtYWwbl6q2kM9TQKVQkP/oCIQCxrAtc8mPe6GoOGYGl9vedtU/K1oPs
        AOWpC4BXE3IIEA==
        -----END CERTIFICATE-----
