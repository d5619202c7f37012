apiVersion: quorate/v1
name: global
type: global-batch
runtime: process
command: [/bin/true]
