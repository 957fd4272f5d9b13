//! The faults that managers and routers report about themselves. Each test follows the remedy, and sees the finding clear.
