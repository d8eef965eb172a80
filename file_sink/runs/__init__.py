"""What an open FileSink does in each kind of run. A run joins the steps of the other folders."""
