//! Files and values as people save them.
