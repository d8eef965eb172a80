"""`make mutate`: plants one-line faults in the protocol, and reports those that no test catches."""
