# Rules for chaos/scripts/proto.sh. Only the public packages, api and common, require a comment on every element. No package may
# break: two releases run side by side during an upgrade, and the new one reads the data of the old.
version: v2
lint:
  use:
    - STANDARD
    - COMMENTS
    - STABLE_PACKAGE_NO_IMPORT_UNSTABLE
  ignore_only:
    COMMENT_FIELD: [quorate/agent, quorate/raft, quorate/state, quorate/store]
    COMMENT_MESSAGE: [quorate/agent, quorate/raft, quorate/state, quorate/store]
    COMMENT_ONEOF: [quorate/agent, quorate/raft, quorate/state, quorate/store]
    COMMENT_ENUM: [quorate/agent, quorate/raft, quorate/state, quorate/store]
    COMMENT_ENUM_VALUE: [quorate/agent, quorate/raft, quorate/state, quorate/store]
    RPC_REQUEST_RESPONSE_UNIQUE: [quorate/raft]
    RPC_REQUEST_STANDARD_NAME: [quorate/raft]
    RPC_RESPONSE_STANDARD_NAME: [quorate/raft]
breaking:
  use:
    # Field names are part of the JSON API.
    - WIRE_JSON
    - PACKAGE_SERVICE_NO_DELETE
    - RPC_NO_DELETE
