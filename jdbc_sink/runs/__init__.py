"""One run of a sink: its tables, the steps of a window, and the points for add-ons."""
