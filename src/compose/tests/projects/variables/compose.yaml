services:
  web:
    image: a
    command: a "b\n\"c" 'd\e' f\ g "" $$X $$(a b) && z
    configs: [value]
    env_file:
      - quoting.env
      - {path: raw.env, format: raw}
      - {path: absent.env, required: false}
    environment:
      DEFAULTS: ${EMPTY:-a} ${EMPTY-b} ${UNSET-c} ${UNSET:-${SET:-d}} ${SET:?}
      ALTERNATIVES: ${EMPTY:+a} ${EMPTY+b} ${UNSET+c} ${SET:+$SET}
      LITERAL: $$SET $$$SET $ $1 a$
      BRACES: ${UNSET:-{{a}} b} ${UNSET:-a}b}
      DERIVED:
      UNSET:
      FLOAT: 1.10
      LARGE: 12345678.5
      OCTAL: 010
      BOOL: True
      WORD: yes
      TAGGED: !!str 010
      FOLDED: >
        a
        b
configs:
  value: {environment: SET}
