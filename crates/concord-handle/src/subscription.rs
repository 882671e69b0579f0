//! Durable subscriptions: named positions in the change log, which the cluster stores.

pub use crate::concord::{
    AckSubscription, Acked, Consume, CreateSubscription, DeleteSubscription, GetSubscription,
    ListSubscriptions, ResetSubscription, SubscriptionInfo,
};
