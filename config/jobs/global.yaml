# One process on every node, including nodes that join later.
#
#   quorate run config/jobs/global.yaml
#   quorate logs load -f
apiVersion: quorate/v1
name: load
type: global
runtime: process
command: [/bin/sh, -c, "while :; do cat /proc/loadavg; sleep 10; done"]
