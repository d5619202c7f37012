# Its second version is recorded while it awaits promotion.
apiVersion: quorate/v1
name: canary
variables: {REVISION: second}
image: quorate-test/busybox:1
imagePull: never
command: [sleep, "1000"]
env: {REVISION: "${REVISION}"}
stop: {signal: SIGKILL}
update: {canary: 1, minHealthy: 0s}
