# Each mapping has as few keys as it can, so that the defaults are pinned.
apiVersion: quorate/v1
name: defaults
replicas: 0
image: registry.example/app
imagePull: never
ports: ["8081:80"]
routes: [defaults.example]
volumes: ["scratch:/scratch"]
secrets: [password]
configs: [motd]
dependsOn: [reader]
health: {readiness: {http: 80}}
placement: {spread: [node.labels.zone], affinities: [node.labels.disk == ssd], jobAffinities: [reader]}
