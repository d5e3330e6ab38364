openapi: 3.1.0
info:
  title: Skylark HTTP API
  version: 0.2.0
  description: Sends messages, streams them, and shares them among workers. An unknown or empty parameter is an error.
  license: { name: Apache-2.0, identifier: Apache-2.0 }
externalDocs: { url: http.md }
servers:
  - url: http://127.0.0.1:9876
security:
  - accessKey: []
  - token: []
  # A server without users needs no credentials.
  - {}

paths:
  /topics/{topic}:
    post:
      operationId: send
      summary: Send a message
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/sub"
        - $ref: "#/components/parameters/tag"
        - $ref: "#/components/parameters/key"
        - $ref: "#/components/parameters/orderKey"
        - $ref: "#/components/parameters/delayMs"
        - $ref: "#/components/parameters/priority"
        - $ref: "#/components/parameters/properties"
        - $ref: "#/components/parameters/idempotencyKey"
      requestBody: { $ref: "#/components/requestBodies/Message" }
      responses:
        "200": { $ref: "#/components/responses/Sent" }
        default: { $ref: "#/components/responses/Error" }
    get:
      operationId: stream
      summary: Stream a topic
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/sub"
        - $ref: "#/components/parameters/from"
        - $ref: "#/components/parameters/last"
        - $ref: "#/components/parameters/before"
        - $ref: "#/components/parameters/tags"
        - $ref: "#/components/parameters/lastEventId"
        - $ref: "#/components/parameters/broker"
      responses:
        "200": { $ref: "#/components/responses/Events" }
        default: { $ref: "#/components/responses/Error" }
  /topics/{topic}/{lite}:
    post:
      operationId: sendLite
      summary: Send a message to a lite topic
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/lite"
        - $ref: "#/components/parameters/tag"
        - $ref: "#/components/parameters/key"
        - $ref: "#/components/parameters/orderKey"
        - $ref: "#/components/parameters/delayMs"
        - $ref: "#/components/parameters/priority"
        - $ref: "#/components/parameters/properties"
        - $ref: "#/components/parameters/idempotencyKey"
      requestBody: { $ref: "#/components/requestBodies/Message" }
      responses:
        "200": { $ref: "#/components/responses/Sent" }
        default: { $ref: "#/components/responses/Error" }
    get:
      operationId: streamLite
      summary: Stream a lite topic or a page of its history
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/lite"
        - $ref: "#/components/parameters/from"
        - $ref: "#/components/parameters/last"
        - $ref: "#/components/parameters/before"
        - $ref: "#/components/parameters/tags"
        - $ref: "#/components/parameters/lastEventId"
        - $ref: "#/components/parameters/broker"
      responses:
        "200": { $ref: "#/components/responses/Events" }
        default: { $ref: "#/components/responses/Error" }
  /topics/:
    get:
      operationId: streamCombined
      summary: Stream several topics
      parameters:
        - name: members
          in: query
          required: true
          description: Each parameter `follow.LABEL` has the part of a stream's URL after `/topics/`.
          example: { follow.a: orders, follow.b: "rooms/general?last=50" }
          schema:
            type: object
            minProperties: 1
            maxProperties: 64
            propertyNames: { pattern: '^follow\.[A-Za-z0-9]{1,16}$' }
            additionalProperties: { type: string, minLength: 1 }
      responses:
        "200": { $ref: "#/components/responses/Events" }
        default: { $ref: "#/components/responses/Error" }
  /topics/{topic}/groups/{group}/receive:
    post:
      operationId: receive
      summary: Wait for jobs and lease them
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/leaseMs"
        - $ref: "#/components/parameters/tags"
        - $ref: "#/components/parameters/broker"
        - name: max
          in: query
          description: The maximum number of jobs. 0 only waits until one may be available.
          schema: { type: integer, minimum: 0, maximum: 32, default: 1 }
        - name: waitMs
          in: query
          description: The time to wait for a job.
          schema: { type: integer, minimum: 0, maximum: 60000, default: 20000 }
      responses:
        "200": { $ref: "#/components/responses/Jobs" }
        default: { $ref: "#/components/responses/Error" }
  /topics/{topic}/groups/{group}/ack:
    post:
      operationId: ack
      summary: Complete a job
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/receipt"
        - $ref: "#/components/parameters/broker"
      responses:
        "200": { $ref: "#/components/responses/Settled" }
        default: { $ref: "#/components/responses/Error" }
  /topics/{topic}/groups/{group}/fail:
    post:
      operationId: fail
      summary: Retry a job, or make it a dead letter
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/receipt"
        - $ref: "#/components/parameters/broker"
        - name: delayMs
          in: query
          description: The time until the retry, at most the broker's `timerMaxDelaySec`. By default, the group's retry policy decides.
          schema: { type: integer, format: int64, minimum: 0, maximum: 4294967295 }
        - name: error
          in: query
          description: The text that a dead letter records.
          schema: { type: string, minLength: 1 }
        - name: invalid
          in: query
          description: Makes the job a dead letter at once.
          schema: { type: boolean, default: false }
      responses:
        "200": { $ref: "#/components/responses/Settled" }
        default: { $ref: "#/components/responses/Error" }
  /topics/{topic}/groups/{group}/extend:
    post:
      operationId: extend
      summary: Renew a job's lease
      parameters:
        - $ref: "#/components/parameters/topic"
        - $ref: "#/components/parameters/group"
        - $ref: "#/components/parameters/receipt"
        - $ref: "#/components/parameters/leaseMs"
        - $ref: "#/components/parameters/broker"
      responses:
        "200": { $ref: "#/components/responses/Extended" }
        default: { $ref: "#/components/responses/Error" }

components:
  securitySchemes:
    accessKey:
      type: http
      scheme: basic
      description: A user's access key and secret key, over TLS or loopback. A server without users needs no credentials.
    token: { type: http, scheme: bearer, bearerFormat: JWT }

  parameters:
    topic:
      name: topic
      in: path
      required: true
      example: orders
      description: The topic. Only the name of a retry or dead-letter topic can exceed 127 characters.
      schema: { type: string, pattern: "^[A-Za-z0-9_|%-]+$", maxLength: 255 }
    lite:
      name: lite
      in: path
      required: true
      example: general
      description: The lite topic.
      schema: { type: string, pattern: "^[A-Za-z0-9_-]+$", maxLength: 64 }
    group:
      name: group
      in: path
      required: true
      example: billing
      description: The consumer group. Its name and the topic's name can have 247 characters together.
      schema: { type: string, pattern: "^[A-Za-z0-9_|%-]+$", maxLength: 246 }
    sub:
      name: sub
      in: query
      description: Addresses the lite topic of the user whose tokens have this `sub` claim.
      schema: { type: string, minLength: 1, maxLength: 255 }
    tag:
      name: tag
      in: query
      description: The message's tag.
      schema: { type: string, minLength: 1 }
    key:
      name: key
      in: query
      description: Lookup keys, without whitespace.
      schema: { type: array, items: { type: string, minLength: 1 } }
    orderKey:
      name: orderKey
      in: query
      description: Messages with the same key stay in order.
      schema: { type: string, minLength: 1 }
    delayMs:
      name: delayMs
      in: query
      description: Delivers the message after this many milliseconds.
      schema: { type: integer, format: int64, minimum: 0, maximum: 4294967295 }
    priority:
      name: priority
      in: query
      description: The level in a priority topic.
      schema: { type: integer, format: int64, minimum: 0, maximum: 4294967295 }
    properties:
      name: properties
      in: query
      description: User properties, each as a parameter `property.NAME`.
      schema: { type: object, propertyNames: { pattern: '^property\..' }, additionalProperties: { type: string, minLength: 1 } }
    idempotencyKey:
      name: Idempotency-Key
      in: header
      description: The broker stores one message per key within `dedupWindowMs`. At most 255 bytes.
      schema: { type: string, minLength: 1 }
    from:
      name: from
      in: query
      description: The start, which is `last` (the default), `first`, or a Unix time in milliseconds.
      schema: { type: string, pattern: "^(first|last|[0-9]+)$" }
    last:
      name: last
      in: query
      description: Instead of `from`, starts this many messages before the end of a lite topic.
      schema: { type: integer, minimum: 0, maximum: 1000 }
    before:
      name: before
      in: query
      description: With `last`, returns the messages before this offset or `end`, and then ends the stream.
      schema: { type: string, pattern: "^(end|[0-9]+)$" }
    tags:
      name: tag
      in: query
      description: Delivers only messages with one of these tags.
      schema: { type: array, items: { type: string, minLength: 1 } }
    lastEventId:
      name: lastEventId
      in: query
      description: Resumes after this event. The header `Last-Event-ID` does the same, and overrides it.
      schema: { type: string, minLength: 1 }
    broker:
      name: broker
      in: query
      description: Restricts the request to this broker.
      schema: { type: string, minLength: 1 }
    leaseMs:
      name: leaseMs
      in: query
      description: The time until the lease ends, at most the broker's `timerMaxDelaySec`.
      schema: { type: integer, format: int64, minimum: 1000, maximum: 4294967295, default: 60000 }
    receipt:
      name: receipt
      in: query
      required: true
      example: RECEIPT
      description: The receipt from `receive` or `extend`.
      schema: { type: string, minLength: 1 }

  requestBodies:
    Message:
      description: The message's body, of any media type. It must not be empty.
      required: true
      content:
        application/octet-stream:
          schema: { type: string, format: binary }
          example: one apple

  responses:
    Sent:
      description: The message is as durable as the broker's settings require.
      content:
        application/json:
          schema: { $ref: "#/components/schemas/SendResult" }
    Events:
      description: >-
        Server-sent events with JSON data. The default type has a `Message`, and `warning` and `end` have an `Error`.
        The other types are `start`, `gap` and `done`.
      content:
        text/event-stream: {}
    Jobs:
      description: The jobs of one broker, or none if the wait has ended.
      headers:
        Skylark-Messages:
          description: The number of jobs.
          required: true
          schema: { type: integer, minimum: 0, maximum: 32 }
      content:
        application/json:
          schema:
            type: object
            required: [messages]
            properties:
              messages: { type: array, maxItems: 32, items: { $ref: "#/components/schemas/Job" } }
              warnings:
                description: The brokers that could not be reached.
                type: array
                items: { $ref: "#/components/schemas/Error" }
    Settled:
      description: The broker has recorded the outcome.
      content:
        application/json:
          schema: { type: object }
    Extended:
      description: The lease is renewed. The old receipt stays valid.
      content:
        application/json:
          schema: { type: object, required: [receipt], properties: { receipt: { type: string } } }
    Error:
      description: The request failed. Retry after status 429 or 503. After 307, repeat it at `Location` with its credentials.
      headers:
        Retry-After: { description: The time to wait in seconds., schema: { type: integer } }
        Location: { description: The URL of the right broker., schema: { type: string } }
      content:
        application/json:
          schema: { $ref: "#/components/schemas/Error" }

  schemas:
    SendResult:
      type: object
      required: [messageId, topic, broker]
      properties:
        messageId: { type: string }
        topic: { type: string }
        broker: { type: string }
        lite: { type: string }
        queue: { type: integer, description: Absent for a lite topic or a delayed message. }
        offset: { type: integer, format: int64, description: Present with `queue`. }
        duplicate: { type: boolean, description: Whether the broker already had the `Idempotency-Key`. }
        contentDiffers: { type: boolean, description: Whether a duplicate has another body or tag. }
    Message:
      type: object
      required: [messageId, topic, queue, offset, storedAt, properties]
      properties:
        body: { type: string, description: The body if it is valid UTF-8. }
        bodyBase64: { type: string, contentEncoding: base64, description: Any other body. }
        compression: { type: string, enum: [zlib, lz4, zstd, unknown], description: Present if the body is still compressed. }
        messageId: { type: string }
        topic: { type: string }
        lite: { type: string }
        broker: { type: string }
        queue: { type: integer }
        offset: { type: integer, format: int64 }
        storedAt: { type: integer, format: int64, description: The store time in Unix milliseconds. }
        tag: { type: string }
        keys: { type: array, items: { type: string } }
        orderKey: { type: string }
        contentType: { type: string }
        dedupKey: { type: string }
        subject: { type: string, description: The `sub` claim of the sender's token. }
        properties: { type: object, additionalProperties: { type: string } }
    Job:
      allOf:
        - $ref: "#/components/schemas/Message"
        - type: object
          required: [broker, receipt, attempt]
          properties:
            receipt: { type: string, pattern: "^[A-Za-z0-9._~-]+$", description: Identifies this delivery. }
            attempt: { type: integer, minimum: 1 }
    Error:
      type: object
      required: [error, message]
      properties:
        error:
          type: string
          enum: [bad_request, broker_removed, conflict, forbidden, internal, lease_lost, lite_topic_limit, moved, not_found,
            not_master, quota_exceeded, revoked, shutting_down, timeout, token_expired, too_large, unauthorized,
            unavailable, unconfirmed]
        message: { type: string, description: The cause and the remedy. }
        location: { type: string, description: The URL for `moved`. }
        broker: { type: string, description: The broker that a warning concerns. }
