apiVersion: quorate/v1
name: web
variables: {A: x}
containers:
  a: &a {image: "web:${A}", command: sh -c "a b"}
  b: {<<: *a}
---
{apiVersion: quorate/v1, name: b, image: b}
