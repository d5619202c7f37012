# The fields that 0.3.0 added to a service. It has no task, so nothing is ever backed up.
apiVersion: quorate/v1
name: protected
replicas: 0
image: registry.example/protected:1
imagePull: never
imageVolumes: keep
ports: {http: {container: 8080}}
volumes: {records: {size: 8MiB}}
mounts: ["records:/records"]
service: {replicaName: protected}
placement: {withData: [outside]}
engine: {unsetEnv: [HTTP_PROXY], imageShell: true}
backup:
  target: s3:https://127.10.1.1:17423/backups
  passwordSecret: restic
  credentialsSecret: s3
  region: eu-central-1
  schedule: "0 3 29 2 *"
  timeZone: Europe/Berlin
  keep: {last: 3, hourly: 24, daily: 7, weekly: 4, monthly: 12, yearly: 2}
  maxPause: 30s
  before: [/bin/dump]
  after: [/bin/unlock]
  hookTimeout: 1h
  verifyEvery: 72h
  limitRate: 10MiB
onNodeLoss: {singleInstance: true}
standby: {every: 1m, autoPromote: true, maxAge: 5m, maxPause: 2s, limitRate: 10MiB}
routes:
  - host: protected.example
    path: /api
    partialMatch: true
    sticky: {cookie: replica, secure: true, httpOnly: true, sameSite: lax, maxAge: 1h}
    rules:
      - allow: [192.0.2.0/24]
      - basicAuth: {secret: staff, realm: Staff, userHeader: X-User, removeHeader: true}
      - forwardAuth: {url: "http://shop-web:80/verify", requestHeaders: [Cookie], responseHeaders: [Remote-User], timeout: 2s}
      - requestHeaders: {X-Tenant: shop}
      - responseHeaders: {X-Frame-Options: DENY}
      - cors: {origins: ["https://app.example"], methods: [GET, PUT], credentials: true, maxAge: 10m}
      - redirect: {match: "^http://old", to: "https://protected.example/", permanent: true}
      - rewrite: {match: ^/v1/, to: /v2/}
      - stripPrefix: [/api]
      - addPrefix: /app
      - rateLimit: {requests: 100, period: 1m, burst: 20, header: X-Api-Key}
      - maxBody: 10MiB
      - compress: true
  - {host: gone.example, rules: [{respond: 410}]}
