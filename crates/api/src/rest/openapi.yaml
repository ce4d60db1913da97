openapi: 3.1.0
info:
  title: Quorate
  version: "1"
  description: >
    Keys, locks and elections over HTTP. Any member takes any request. Unknown fields and parameters are refused, and
    so is null. Answers may gain fields. Bytes that are not UTF-8 are in a field whose name ends with `_base64`.
servers:
  - url: http://localhost:7401
security: [{}, { token: [] }]

paths:
  /v1/kv/{key}:
    parameters:
      - name: key
        in: path
        required: true
        description: Any bytes, percent-encoded. Slashes need no encoding.
        schema: { type: string }
    get:
      operationId: get
      summary: Read a key
      parameters:
        - name: consistency
          in: query
          description: The default is linearizable. A member also accepts leader-lease for lease.
          schema: { $ref: "#/components/schemas/Level" }
        - name: max_age_ms
          in: query
          description: For the level bounded, the maximum age of the answer.
          schema: { $ref: "#/components/schemas/Digits" }
        - name: min_revision
          in: query
          description: For the level session, the highest revision that the client has seen.
          schema: { $ref: "#/components/schemas/Digits" }
      responses:
        "200":
          description: The key and its value.
          content: { application/json: { schema: { $ref: "#/components/schemas/Read" } } }
        "404":
          description: The key does not exist. The answer has an error, and also the evidence.
          content: { application/json: { schema: { $ref: "#/components/schemas/Read" } } }
        default: { $ref: "#/components/responses/Failure" }
    put:
      operationId: put
      summary: Set a key
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: "#/components/schemas/Put" } } }
      responses:
        "200":
          description: The key is set.
          content: { application/json: { schema: { $ref: "#/components/schemas/Done" } } }
        "409": { $ref: "#/components/responses/LockLost" }
        "412": { $ref: "#/components/responses/ConditionFailed" }
        default: { $ref: "#/components/responses/Failure" }
    delete:
      operationId: delete
      summary: Delete a key
      parameters:
        - { name: guard, in: query, schema: { $ref: "#/components/schemas/Grant" } }
        - { name: if_value, in: query, schema: { $ref: "#/components/schemas/IfValue" } }
        - { name: if_mod_revision, in: query, schema: { $ref: "#/components/schemas/IfModRevision" } }
      responses:
        "200":
          description: The key is deleted, or did not exist.
          content: { application/json: { schema: { $ref: "#/components/schemas/Deleted" } } }
        "409": { $ref: "#/components/responses/LockLost" }
        "412": { $ref: "#/components/responses/ConditionFailed" }
        default: { $ref: "#/components/responses/Failure" }

  /v1/raw/{key}:
    parameters:
      - { name: key, in: path, required: true, schema: { type: string } }
    get:
      operationId: getRaw
      summary: Read a key's bare value
      parameters:
        - { name: consistency, in: query, schema: { $ref: "#/components/schemas/Level" } }
        - { name: max_age_ms, in: query, schema: { $ref: "#/components/schemas/Digits" } }
        - { name: min_revision, in: query, schema: { $ref: "#/components/schemas/Digits" } }
      responses:
        "200":
          description: The value.
          headers:
            Quorate-Revision: { schema: { $ref: "#/components/schemas/Digits" } }
            Quorate-Mod-Revision: { schema: { $ref: "#/components/schemas/Digits" } }
            Quorate-Level-Served: { schema: { $ref: "#/components/schemas/Level" } }
          content: { application/octet-stream: {} }
        "404":
          description: The key does not exist.
          content: { application/json: { schema: { $ref: "#/components/schemas/Read" } } }
        default: { $ref: "#/components/responses/Failure" }

  /v1/list/{prefix}:
    parameters:
      - { name: prefix, in: path, required: true, schema: { type: string } }
    get:
      operationId: list
      summary: List the keys with a prefix, in pages
      parameters:
        - { name: limit, in: query, schema: { type: integer, format: int64, default: 1000 } }
        - { name: page, in: query, description: The next_page of the previous answer., schema: { type: string } }
        - { name: keys_only, in: query, schema: { type: boolean, default: false } }
        - { name: consistency, in: query, schema: { $ref: "#/components/schemas/Level" } }
        - { name: max_age_ms, in: query, schema: { $ref: "#/components/schemas/Digits" } }
        - { name: min_revision, in: query, schema: { $ref: "#/components/schemas/Digits" } }
      responses:
        "200":
          description: One page.
          content: { application/json: { schema: { $ref: "#/components/schemas/Page" } } }
        "410": { $ref: "#/components/responses/Compacted" }
        default: { $ref: "#/components/responses/Failure" }

  /v1/watch/{key}:
    parameters:
      - { name: key, in: path, required: true, schema: { type: string } }
    get:
      operationId: watch
      summary: Wait for the changes after a revision
      parameters:
        - { name: after_revision, in: query, required: true, schema: { $ref: "#/components/schemas/Digits" } }
        - name: cluster_id
          in: query
          description: The header.cluster_id of the answer that had the revision.
          schema: { type: string, pattern: "^[0-9]+$" }
        - { name: prefix, in: query, schema: { type: boolean, default: false } }
        - { name: wait_ms, in: query, schema: { type: integer, format: int64, default: 30000 } }
      responses:
        "200":
          description: The changes in order, or none if wait_ms has passed.
          content: { application/json: { schema: { $ref: "#/components/schemas/Changes" } } }
        "410": { $ref: "#/components/responses/Compacted" }
        default: { $ref: "#/components/responses/Failure" }

  /v1/locks/{name}:
    parameters:
      - $ref: "#/components/parameters/Name"
    post:
      operationId: acquire
      summary: Acquire a lock, or campaign in an election
      requestBody:
        required: false
        content: { application/json: { schema: { $ref: "#/components/schemas/Acquire" } } }
      responses:
        "200":
          description: The lock is held.
          content: { application/json: { schema: { $ref: "#/components/schemas/Held" } } }
        "423":
          description: The lock was not granted within wait_ms.
          content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } }
        default: { $ref: "#/components/responses/Failure" }
    get:
      operationId: inspect
      summary: List a lock's holders and waiters
      responses:
        "200":
          description: The queue, in order of arrival.
          content: { application/json: { schema: { $ref: "#/components/schemas/Queue" } } }
        default: { $ref: "#/components/responses/Failure" }
    delete:
      operationId: withdraw
      summary: Give up the place in the queue, or the lock, that requests with an id have obtained
      parameters:
        - { name: id, in: query, required: true, schema: { $ref: "#/components/schemas/Id" } }
      responses:
        "200":
          description: The id neither waits nor holds.
          content: { application/json: { schema: { $ref: "#/components/schemas/Withdrawn" } } }
        default: { $ref: "#/components/responses/Failure" }

  /v1/renew:
    post:
      operationId: renew
      summary: Restart a lock's time to live
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: "#/components/schemas/Holder" } } }
      responses:
        "200":
          description: The lock is still held.
          content: { application/json: { schema: { $ref: "#/components/schemas/Held" } } }
        "409": { $ref: "#/components/responses/LockLost" }
        default: { $ref: "#/components/responses/Failure" }

  /v1/release:
    post:
      operationId: release
      summary: Release a lock
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: "#/components/schemas/Holder" } } }
      responses:
        "200":
          description: The lock was held until now.
          content: { application/json: { schema: { $ref: "#/components/schemas/Done" } } }
        "409": { $ref: "#/components/responses/LockLost" }
        default: { $ref: "#/components/responses/Failure" }

  /v1/elections/{name}:
    parameters:
      - $ref: "#/components/parameters/Name"
    get:
      operationId: leader
      summary: Read an election's leader
      responses:
        "200":
          description: The leader's entry, or null.
          content: { application/json: { schema: { $ref: "#/components/schemas/Leader" } } }
        default: { $ref: "#/components/responses/Failure" }

  /v1/login:
    post:
      operationId: login
      summary: Exchange a password for a token
      security: []
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: "#/components/schemas/Login" } } }
      responses:
        "200":
          description: A token that all members accept for ttl_ms.
          content: { application/json: { schema: { $ref: "#/components/schemas/Token" } } }
        default: { $ref: "#/components/responses/Failure" }

  /v1/openapi.yaml:
    get:
      operationId: describe
      summary: Read this file
      security: []
      responses:
        "200":
          description: This file.
          content: { application/yaml: {} }
        default: { $ref: "#/components/responses/Failure" }

components:
  securitySchemes:
    token: { type: http, scheme: bearer }

  parameters:
    Name: { name: name, in: path, required: true, description: Encoded like a key., schema: { type: string } }

  responses:
    LockLost:
      description: The lock is not held, and nothing was changed. Stop the work that it protects.
      content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } }
    Compacted:
      description: The revision was compacted, or belongs to another cluster. List the keys again.
      content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } }
    ConditionFailed:
      description: A condition does not hold, and nothing was changed.
      content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } }
    Failure:
      description: Any other error.
      content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } }

  schemas:
    Number:
      description: An unsigned 64-bit integer. Answers have a string of digits from 2^53. Requests may use either form.
      # Generators drop the format from a list of types, and then choose 32 bits.
      oneOf: [{ type: integer, format: int64 }, { type: string }]
    NumberOrNull:
      oneOf: [{ type: integer, format: int64 }, { type: string }, { type: "null" }]
    Digits:
      description: A number in a URL or a header. Generated clients cannot put a choice of types there.
      type: integer
      format: int64
    Base64: { type: string, contentEncoding: base64 }
    Level:
      type: string
      enum: [linearizable, log, lease, lease-or-index, leader-local, bounded, session, eventual]
    Grant:
      description: Names a held lock. Pass it back unchanged. As a guard, it lets a write succeed only under that lock.
      type: string
    Id:
      description: >
        A new random string for each acquisition, such as a UUID. A repeated request with the same id finds the same
        place in the queue, or the same grant.
      type: string
      minLength: 16
    IfValue:
      description: Write only if the key has this value.
      type: string
    IfModRevision:
      description: Write only if the key was last changed at this revision. 0 means that it must not exist.
      type: integer
      format: int64

    Put:
      description: Needs either value or value_base64.
      type: object
      additionalProperties: false
      properties:
        value: { type: string }
        value_base64: { $ref: "#/components/schemas/Base64" }
        ttl_ms: { type: integer, format: int64, description: Delete the key after this time unless it is put again. }
        guard: { $ref: "#/components/schemas/Grant" }
        if_value: { $ref: "#/components/schemas/IfValue" }
        if_mod_revision:
          description: Write only if the key was last changed at this revision. 0 means that it must not exist.
          $ref: "#/components/schemas/Number"
    Acquire:
      type: object
      additionalProperties: false
      properties:
        ttl_ms:
          type: integer
          format: int64
          default: 10000
          description: How long the lock lasts without a renewal.
        wait_ms: { type: integer, format: int64, default: 0, description: How long to wait for a lock that is taken. }
        id: { $ref: "#/components/schemas/Id" }
        shared: { type: boolean, default: false, description: Exclude only holders that are not shared. }
        permits:
          type: integer
          format: int64
          minimum: 1
          description: Make the lock a semaphore with this many holders.
        value: { type: string, description: What inspect and leader show about the holder. }
        value_base64: { $ref: "#/components/schemas/Base64" }
    Holder:
      type: object
      additionalProperties: false
      required: [grant]
      properties:
        grant: { $ref: "#/components/schemas/Grant" }
    Login:
      type: object
      additionalProperties: false
      required: [user, password]
      properties:
        user: { type: string }
        password: { type: string, format: password }

    Read:
      type: object
      required: [header, kvs, count, more, evidence]
      properties:
        header: { $ref: "#/components/schemas/Header" }
        kvs: { type: array, items: { $ref: "#/components/schemas/Pair" } }
        count: { type: integer, format: int64 }
        more: { type: boolean }
        evidence: { $ref: "#/components/schemas/Evidence" }
        error: { $ref: "#/components/schemas/Error" }
    Page:
      type: object
      required: [header, kvs, count, more, revision, evidence]
      properties:
        header: { $ref: "#/components/schemas/Header" }
        kvs: { type: array, items: { $ref: "#/components/schemas/Pair" } }
        count: { type: integer, format: int64, description: The number of keys on this page and the later ones. }
        more: { type: boolean }
        revision: { $ref: "#/components/schemas/Number", description: The revision that all pages show. }
        next_page: { type: string, description: Absent on the last page. }
        evidence: { $ref: "#/components/schemas/Evidence" }
    Changes:
      type: object
      required: [header, events, revision]
      properties:
        header: { $ref: "#/components/schemas/Header" }
        events: { type: array, items: { $ref: "#/components/schemas/Event" } }
        revision: { $ref: "#/components/schemas/Number", description: The after_revision of the next request. }
    Event:
      type: object
      required: [type, revision, kv]
      properties:
        type: { type: string, enum: [put, delete] }
        revision: { $ref: "#/components/schemas/Number" }
        kv: { $ref: "#/components/schemas/Pair" }
    Done:
      type: object
      required: [header]
      properties:
        header: { $ref: "#/components/schemas/Header" }
    Deleted:
      type: object
      required: [header, deleted]
      properties:
        header: { $ref: "#/components/schemas/Header" }
        deleted: { type: integer, format: int64, description: The number of deleted keys. }
    Held:
      type: object
      required: [header, grant, valid_ms, fencing_token, lease]
      properties:
        header: { $ref: "#/components/schemas/Header" }
        grant: { $ref: "#/components/schemas/Grant" }
        valid_ms:
          type: integer
          format: int64
          description: How long to trust the lock. Count from before the request was sent.
        fencing_token: { $ref: "#/components/schemas/Number" }
        owner_key: { type: string }
        owner_key_base64: { $ref: "#/components/schemas/Base64" }
        lease: { $ref: "#/components/schemas/Number" }
    Queue:
      type: object
      required: [header, entries, more]
      properties:
        header: { $ref: "#/components/schemas/Header" }
        entries: { type: array, items: { $ref: "#/components/schemas/Entry" } }
        more: { type: boolean, description: Whether further waiters are left out. }
    Withdrawn:
      type: object
      required: [withdrawn]
      properties:
        withdrawn: { type: boolean, description: False if there was nothing to give up. }
    Leader:
      type: object
      required: [header, leader]
      properties:
        header: { $ref: "#/components/schemas/Header" }
        leader: { oneOf: [{ $ref: "#/components/schemas/Pair" }, { type: "null" }] }
    Token:
      type: object
      required: [header, token, ttl_ms]
      properties:
        header: { $ref: "#/components/schemas/Header" }
        token: { type: string }
        ttl_ms: { type: integer, format: int64 }
    Failure:
      type: object
      required: [error]
      properties:
        error: { $ref: "#/components/schemas/Error" }

    Error:
      type: object
      required: [reason, message, maybe_committed, retryable]
      properties:
        reason: { type: string, description: A fixed name such as lock_lost. }
        message: { type: string }
        maybe_committed: { type: boolean, description: The write may have been applied or may still be. }
        retryable: { type: boolean, description: Repeating the request is safe and may succeed. }
    Header:
      type: object
      required: [cluster_id, member_id, term, revision, applied_index, request_id]
      properties:
        cluster_id: { $ref: "#/components/schemas/Number" }
        member_id: { $ref: "#/components/schemas/Number" }
        term: { $ref: "#/components/schemas/Number" }
        revision: { $ref: "#/components/schemas/Number" }
        applied_index: { $ref: "#/components/schemas/Number" }
        request_id: { type: string }
        index: { $ref: "#/components/schemas/Number", description: The log index of a put or a delete. }
    Pair:
      type: object
      required: [create_revision, mod_revision, version, lease]
      properties:
        key: { type: string }
        key_base64: { $ref: "#/components/schemas/Base64" }
        value: { type: string }
        value_base64: { $ref: "#/components/schemas/Base64" }
        create_revision: { $ref: "#/components/schemas/Number" }
        mod_revision: { $ref: "#/components/schemas/Number" }
        version: { $ref: "#/components/schemas/Number" }
        lease: { $ref: "#/components/schemas/Number" }
    Entry:
      type: object
      required: [holds, mode, fencing_token, lease]
      properties:
        holds: { type: boolean }
        mode: { type: string, enum: [exclusive, shared, permits] }
        permits: { type: integer, format: int64 }
        owner_key: { type: string }
        owner_key_base64: { $ref: "#/components/schemas/Base64" }
        fencing_token: { $ref: "#/components/schemas/Number" }
        lease: { $ref: "#/components/schemas/Number" }
        value: { type: string }
        value_base64: { $ref: "#/components/schemas/Base64" }
    Evidence:
      description: Which guarantee a read got, and how it was established.
      type: object
      required: [level_asked, level_served, mechanism, served_by, waited_us]
      properties:
        level_asked: { $ref: "#/components/schemas/Level" }
        level_served: { $ref: "#/components/schemas/Level" }
        mechanism: { type: string, enum: [read_index, log, lease, local, staleness_bound] }
        served_by:
          type: object
          properties: { id: { $ref: "#/components/schemas/Number" }, role: { type: string } }
        leader_id: { $ref: "#/components/schemas/NumberOrNull" }
        read_index: { $ref: "#/components/schemas/NumberOrNull" }
        staleness_bound_ms: { $ref: "#/components/schemas/NumberOrNull" }
        leader_contact_age_ms: { $ref: "#/components/schemas/NumberOrNull" }
        waited_us:
          type: object
          properties:
            quorum: { type: integer, format: int64 }
            apply: { type: integer, format: int64 }
