//! Requests about consumer groups: settings, queue locks and subscription checks.

use super::QueueRef;
use super::macros::{Body, family};

family! {
    /// A request about a consumer group.
    Group<'a> {
        /// Locks queues for one consumer (code 41).
        Lock = LOCK_BATCH_MQ {
            /// A [`LockRequest`](crate::wire::body::LockRequest) as JSON.
            queues: Body<'a> = "",
        },
        /// Unlocks queues (code 42).
        Unlock = UNLOCK_BATCH_MQ {
            /// A [`LockRequest`](crate::wire::body::LockRequest) as JSON.
            queues: Body<'a> = "",
        },
        /// Validates a subscription (code 46).
        CheckClient = CHECK_CLIENT_CONFIG {
            /// The client id, group and subscription as JSON.
            check: Body<'a> = "",
        },
        /// Creates or updates a consumer group (code 200).
        Update = UPDATE_AND_CREATE_SUBSCRIPTIONGROUP {
            /// A [`GroupConfig`](crate::wire::body::GroupConfig) as JSON.
            config: Body<'a> = "",
        },
        /// Lists the settings of all consumer groups (code 201).
        Configs = GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
        /// Deletes a consumer group (code 207).
        Delete = DELETE_SUBSCRIPTIONGROUP {
            group: &'a str = "groupName",
            /// Whether to delete the group's consumer offsets too.
            clean_offset: bool = "cleanOffset",
        },
        /// Creates or updates several consumer groups atomically (code 225).
        UpdateList = UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST {
            /// The settings of the consumer groups, as JSON: `{"groupConfigList":[..]}`.
            configs: Body<'a> = "",
        },
        /// Gets a consumer group's settings (code 352).
        Config = GET_SUBSCRIPTIONGROUP_CONFIG {
            group: &'a str = "group",
        },
        /// Gets, and optionally sets, whether a group may read a topic (code 353).
        Forbidden = UPDATE_AND_GET_GROUP_FORBIDDEN {
            group: &'a str = "group",
            topic: &'a str = "topic",
            /// The new read permission, or `None` to leave it unchanged.
            readable: Option<bool> = "readable",
        },
        /// Gets the activity of one consumer group, or of all (code 190050).
        Activity = GET_GROUP_ACTIVITY {
            group: Option<&'a str> = "group",
        },
        /// Gets the state of a message in a group, or without a group that of a deferred message (code 190051).
        Inspect = INSPECT_MESSAGE {
            group: Option<&'a str> = "group",
            queue: QueueRef<'a> = "queueId",
            offset: i64 = "offset",
        },
        /// Dead-letters a message, if it is still the group's next one in its queue (code 190052).
        Skip = SKIP_MESSAGE {
            group: &'a str = "group",
            queue: QueueRef<'a> = "queueId",
            offset: i64 = "offset",
        },
        /// Removes a group's offsets in one topic (code 190053).
        Unsubscribe = REMOVE_SUBSCRIPTION {
            group: &'a str = "group",
            topic: &'a str = "topic",
        },
    }
}
