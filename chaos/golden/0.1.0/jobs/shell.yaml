apiVersion: quorate/v1
name: shell
runtime: process
command: [/bin/sh, -c, 'echo "home=${HOME} pid=$$"; exec sleep 120']
env: {HOME: /home/golden}
restart: {delay: 100ms}
