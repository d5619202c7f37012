#!/bin/sh
echo "$(cat /greeting) from $(hostname)"
