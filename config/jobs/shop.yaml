# A migration, then a web service that updates through a canary. The image is built locally by chaos/images.sh.
#
#   quorate run config/jobs/shop*.yaml                   migrate, then start four replicas
#   quorate run config/jobs/shop*.yaml --var RELEASE=2   migrate again, then start a canary
#   quorate deployment promote shop                      update the other replicas
apiVersion: quorate/v1
variables: {RELEASE: "1"}
name: shop
replicas: 4
image: quorate-test/busybox:1
imagePull: never
command: [/bin/httpd, -f, -p, "8080", -h, /www]
env: {RELEASE: "${RELEASE}"}
ports:
  http: {container: 8080}
stop: {grace: 1s}
health:
  readiness: {http: {port: http}, interval: 1s}
dependsOn:
  - {job: shop-migrate, condition: completed}
update:
  canary: 1
  parallelism: 2
  order: start-first
  minHealthy: 5s
  healthyDeadline: 30s
  onFailure: rollback
