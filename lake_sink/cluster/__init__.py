"""How a cluster's tasks write and merge for the libraries, while the driver only commits."""
