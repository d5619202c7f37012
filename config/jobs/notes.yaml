# One task with a volume, whose files outlive the task. The image is built locally by chaos/images.sh.
apiVersion: quorate/v1
name: notes
image: quorate-test/busybox:1
imagePull: never
command: [sh, -c, "echo ready for notes; exec sleep 1000000"]
stop: {grace: 1s}
update: {minHealthy: 1s}
volumes:
  data: {source: notes, managed: true}
mounts:
  - {volume: data, target: /data}
