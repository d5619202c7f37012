# The batch that shop.yaml depends on.
apiVersion: quorate/v1
variables: {RELEASE: "1"}
name: shop-migrate
type: batch
image: quorate-test/busybox:1
imagePull: never
command: [/bin/sh, -c, "echo migrating to release ${RELEASE}"]
