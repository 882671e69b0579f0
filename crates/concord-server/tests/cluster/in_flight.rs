//! Memory of requests and answers in flight.
