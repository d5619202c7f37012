name: ${STACK:-included}
include:
  - db/db.yaml
  - path: [db/cache.yaml, db/cache.override.yaml]
    project_directory: .
    env_file: db/.env
services:
  web: {image: "web:${TAG:-none}", depends_on: [db]}
  db: {user: outer}
  debug: {image: a, profiles: [debug]}
  tool: {image: a, profiles: [tools]}
