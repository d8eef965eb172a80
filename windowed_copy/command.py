"""`copy`: load a source into a target exactly once, without a program."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import Annotated, Any

import typer

from windowed.commands.run import report
from windowed.engine.run import forever
from windowed_copy.endpoints import EACH_TOPIC, endpoints
from windowed_copy.job import job_for
from windowed_copy.job_file import JobFile
from windowed_copy.line import Line
from windowed_copy.stops.advisor import Advisor, Flags
from windowed_copy.stops.shell import Shell
from windowed_copy.topics import with_plain_rows
from windowlog.caller import calling
from windowlog.errors import BadArgument, tell

Many = list[str] | None


def _option(metavar: str, text: str, *flags: str) -> Any:
    return typer.Option(*flags, metavar=metavar, help=text, show_default=False)


def _switch(flag: str, text: str) -> Any:
    return typer.Option(flag, help=text)


Source = Annotated[
    str,
    typer.Argument(
        help="A folder, file, quoted glob or bucket, kafka://HOST:PORT/TOPIC, or a database's URL."
        " Name several topics with commas, or by a quoted pattern."
    ),
]
Target = Annotated[
    str,
    typer.Argument(
        help="A database's URL, delta:PATH, iceberg:CATALOG, kafka://HOST:PORT/TOPIC, a folder"
        " (also in a bucket), or a file such as out.csv."
    ),
]
Table = Annotated[
    Many, _option("NAME", "The table, a pattern, or raw_{table}. Repeatable.", "--table")
]
FromTable = Annotated[Many, _option("NAME", "The source's table, if its name differs.")]
Exclude = Annotated[Many, _option("PATTERN", "Leave these tables or topics out. Repeatable.")]
Query = Annotated[str, _option("SQL", "Read this query instead of a table.")]
Cursor = Annotated[str, _option("COLUMN", "Read only new rows, by this rising column.")]
Changes = Annotated[bool, _switch("--changes", "Mirror PostgreSQL or a Debezium topic.")]
Format = Annotated[str, _option("NAME", "The source's format, such as csv or json.", "--format")]
Schema = Annotated[str, _option("DDL", "The source's columns: 'id bigint, day date'.")]
Columns = Annotated[Many, _option("A,B", "Copy only these columns.")]
ExcludeColumns = Annotated[
    Many, _option("A,TABLE.B", "With --changes, keep these columns out of the mirror and the log.")
]
Flatten = Annotated[bool, _switch("--flatten", "Make columns of nested JSON fields.")]
Rename = Annotated[Many, _option("OLD=NEW", "Rename a topic's field. Repeatable.")]
Key = Annotated[Many, _option("A,B", "Keep one row for each key.")]
OrderBy = Annotated[str, _option("COLUMN", "Its greatest value wins for a key.")]
Deletes = Annotated[str, _option("apply|ignore", "Whether a topic's tombstones delete rows.")]
Replace = Annotated[bool, _switch("--replace", "Make the target equal to the source.")]
ReplaceBy = Annotated[Many, _option("COLUMN", "Replace the rows of the values that arrive.")]
AllowEmpty = Annotated[bool, _switch("--allow-empty", "Let an empty source empty the target.")]
Evolve = Annotated[bool, _switch("--evolve", "Accept new columns and wider types.")]
SourceOption = Annotated[
    Many, _option("NAME=VALUE", "An option of the source.", "--source-option", "-s")
]
TargetOption = Annotated[
    Many, _option("NAME=VALUE", "An option of the target.", "--target-option", "-t")
]
Follow = Annotated[bool, _switch("--follow", "Keep waiting for new data.")]
Log = Annotated[str, _option("PLACE", "The log's folder or URL. Default: .windowed/")]
Name = Annotated[str, _option("NAME", "Names a second copy into one target.", "--name")]
Print = Annotated[bool, _switch("--print", "Print the job's file, and copy nothing.")]
TakeOver = Annotated[
    Many, _option("NAME", "Let it delete others' rows in this target. Repeatable.")
]
IfDeleted = Annotated[
    str, _option("reload|ignore", "What to do if another job has deleted its rows.")
]
StartOver = Annotated[bool, _switch("--start-over", "Show what beginning again would delete.")]
Apply = Annotated[bool, _switch("--apply", "With --start-over or --take-over: delete, and copy.")]


def copy(
    context: typer.Context,
    source: Source,
    target: Target,
    table: Table = None,
    from_table: FromTable = None,
    exclude: Exclude = None,
    query: Query = "",
    cursor: Cursor = "",
    changes: Changes = False,
    format_: Format = "",
    schema: Schema = "",
    columns: Columns = None,
    exclude_columns: ExcludeColumns = None,
    flatten: Flatten = False,
    rename: Rename = None,
    key: Key = None,
    order_by: OrderBy = "",
    deletes: Deletes = "",
    replace: Replace = False,
    replace_by: ReplaceBy = None,
    allow_empty: AllowEmpty = False,
    evolve: Evolve = False,
    source_option: SourceOption = None,
    target_option: TargetOption = None,
    follow: Follow = False,
    log: Log = "",
    name: Name = "",
    print_: Print = False,
    take_over: TakeOver = None,
    if_deleted: IfDeleted = "",
    start_over: StartOver = False,
    apply: Apply = False,
) -> None:
    """Copy files, topics or tables into a target, exactly once.

    The same command in the same working directory copies only what is new, also after a kill.

    \b
    Examples, in which $PG is postgresql://USER@HOST/DATABASE:
      windowed copy landing/ shop.duckdb --table orders
      windowed copy export.csv $PG --table orders --key id
      windowed copy landing/ $PG --table sales --replace-by day
      windowed copy $PG shop.duckdb --table 'public.*' --replace
      windowed copy $PG shop.duckdb --table orders --cursor updated_at --key id
      windowed copy $PG shop.duckdb --changes --table 'public.*' --follow
      windowed copy $PG out.csv --query 'select * from orders' --replace
      windowed copy kafka://HOST:9092/orders,customers $PG --key id
      windowed copy 'kafka://HOST:9092/shop.*' $PG --table 'raw_{topic}'

    \b
    Common options of the source:
      -s types=string             Read every column of files as text.
      -s types.zip=string         Set one column's type.
      -s metadata=path            Add each file's name as a column.
      -s encoding=cp1252          Read files that are not UTF-8.
      -s options.header=false     Read CSV that has no header.
      -s 'options.sep=;'          Set the separator of CSV.
      -s on_bad_record=set_aside  Keep bad records in TABLE_rejects.
      -s on_committed=move:done   Move files away once they are loaded.
      -s start=2026-06-01         Begin at this value of --cursor.
      -s lag_s=10                 Wait this long for rows that commit late.
      -s schema_registry=URL      Read a topic of Avro.

    \b
    Common options of the target:
      -t mode=history             With --key, keep every version of a row.
      -t on_conflict=ignore       Leave out rows whose key exists.
      -t dead_letters=rejected    Keep rows that the table refuses in that one.
      -t format=csv               Write a folder as CSV instead of Parquet.
      -t partition_by=day         Partition a folder or a lake table.
    """  # noqa: D301 (\\b keeps the lines of a paragraph as they are)
    typed = {flag.rstrip("_"): value for flag, value in locals().items() if flag != "context"}
    line = Line().but(
        **{k: tuple(v) if isinstance(v, list) else v for k, v in typed.items() if v is not None}
    )
    advisor = Advisor(line, Shell(context.find_root().info_name or "windowed", dict(os.environ)))
    try:
        with calling(words=Flags(line)):
            try:
                _copy(line, advisor)
            except BadArgument as error:
                _copy(with_plain_rows(advisor.line, error), advisor)
    except typer.Exit:
        raise
    except Exception as error:
        tell(advisor.stop(error))
        raise typer.Exit(1) from error


def _copy(line: Line, advisor: Advisor) -> None:
    job, path = job_for(line)
    pipeline = job.load(path)
    if line.print:
        typer.echo(job.text, nl=False)
        _tell_of_secrets(job)
        return
    if line.start_over:
        steps = pipeline.start_over(apply=line.apply, allow_empty=line.allow_empty)
        deleted = "".join(f"\n  * {step}" for step in steps)
        if not line.apply:
            typer.echo(f"Nothing was changed. With --apply:{deleted}")
            typer.echo(advisor.offer("do that and copy everything again", line.but(apply=True)))
            return
        typer.echo(f"Starting over:{deleted}")
        advisor.line = line.continuing()
    notice = _save(job, path, advisor)
    if line.cursor and not line.key and "mode" not in line.target_options:
        notice.append("Rows are appended. If updates raise the cursor, each adds a row; see --key.")
    source, target = endpoints(line)
    if (
        source.is_many
        and source.kind == "topic"
        and target.kind == "database"
        and not target.routes
    ):
        notice.append(f"All topics share one table. For a table each, pass --table '{EACH_TOPIC}'.")
    # A stop is read best without them, but a run that follows has no end.
    if line.follow and notice:
        tell("\n".join(notice))
    summary = pipeline.run(until=forever() if line.follow else None)
    if notice and not line.follow:
        tell("\n".join(notice))
    report(summary, follows=line.follow)


def _save(job: JobFile, path: Path, advisor: Advisor) -> list[str]:
    """Save the job for the other commands, and return what the user should know of that."""
    try:
        is_new = job.save(path)
    except OSError as error:
        return [
            f"{path} was not saved ({error.strerror}). Other commands need a file from --print."
        ]
    advisor.saved = job, path
    return [f"Other commands, such as `windowed show`, know this copy as {path}"] * is_new


def _tell_of_secrets(job: JobFile) -> None:
    if job.secrets:
        tell("The job's file has no passwords. Before you use it, set them in place of the stars:")
    for variable, shown in job.hidden.items():
        tell(f"  export {variable}={shlex.quote(shown)}")
