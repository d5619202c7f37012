apiVersion: quorate/v1
name: redis
image: quorate-test/redis:1
imagePull: never
placement:
  constraints: [node.name == n1]
health:
  readiness: {tcp: {port: 6379}, interval: 1s}
update: {minHealthy: 1s}
