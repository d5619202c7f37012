apiVersion: quorate/v1
name: web
replicas: 3
image: quorate-test/web:1
imagePull: never
env:
  VERSION: v1
  POSTGRES_PASSWORD: {secret: db-password}
ports:
  http: {container: 8080}
routes:
  - {host: shop.test}
health:
  readiness: {http: {port: 8080, path: /health}, interval: 1s}
update: {minHealthy: 1s}
migrate: {minHealthy: 1s}
