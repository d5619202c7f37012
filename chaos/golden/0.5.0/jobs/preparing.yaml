# Its second version is recorded while the node waits for an image that no registry has.
apiVersion: quorate/v1
name: preparing
variables: {IMAGE: "127.10.1.1:17425/missing@sha256:0000000000000000000000000000000000000000000000000000000000000000"}
image: ${IMAGE}
command: [sleep, "1000"]
stop: {signal: SIGKILL}
update: {order: stop-first, minHealthy: 0s}
