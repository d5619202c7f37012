# Its one run has failed, which opens an alert.
apiVersion: quorate/v1
name: failing
type: batch
runtime: process
command: [/bin/false]
restart: {condition: never}
reschedule: {attempts: 0}
periodic: {cron: ["0 3 29 2 *"]}
