//! A Secret that another tool creates after the resource.
