"""Makes the input a source of `windowed copy`, and the sink a target."""

from windowlog.declarations import Call, CopyRequest, Frames, SourceDeclaration, TargetDeclaration


class NumberedSource(SourceDeclaration):
    """numbered://FOLDER"""

    schemes = ("numbered",)
    has_local_path = True

    def build_input(self, request: CopyRequest) -> Call:
        """Pass the folder and the options from -s."""
        source = request.source
        return Call("example_connectors.input.NumberedFiles", (source.place,), source.options)


class SqliteTarget(TargetDeclaration):
    """litetable://FILE --table NAME"""

    schemes = ("litetable",)
    flags = ("--table",)
    has_local_path = True

    def build_sink(self, request: CopyRequest, frames: Frames) -> Call:
        """Pass the file, the table and the options from -t."""
        target = request.target
        options = {"table": target.tables[0], **target.options}
        return Call("example_connectors.sink.SqliteSink", (target.place,), options)
