# The manual as a site: `make docs`. The pages must also read well in the repository.
site_name: windowed-connectors
site_description: Exactly-once connectors for PySpark
site_dir: .run/site

theme:
  font: false  # The site loads nothing from other hosts.
  features:
    - content.code.copy
    - navigation.footer
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: lucide/sun, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: lucide/moon, name: Switch to light mode}

markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            extensions: [docs/.site/docstrings.py]
            docstring_section_style: list
            filters: ["!^_", "!^parts$"]
            heading_level: 3
            line_length: 88
            members: false  # Only the loop calls a connector's methods. A page names those for users.
            members_order: source
            merge_init_into_class: true
            # The other packages export some of their names.
            preload_modules: [windowed_base, windowed_addons, windowlog]
            separate_signature: true
            show_bases: false
            show_root_heading: true
            show_source: false

nav:
  - Home: index.md
  - Getting started:
      - Choosing once, a pipeline or copy: start/choosing.md
      - Tutorial: start/tutorial.md
      - How the kit works: start/concepts.md
      - Guarantees: start/guarantees.md
      - Compared with other tools: start/why.md
  - Tasks:
      - Existing Spark jobs:
          - Changing one line: tasks/once.md
          - Streaming queries: tasks/existing_jobs.md
          - Batch jobs: tasks/batch_jobs.md
          - saveAsTable: tasks/save_as_table.md
          - Notebooks: tasks/notebooks.md
      - Pipelines:
          - Recipes: tasks/recipes.md
          - Joining two inputs: tasks/two_inputs.md
          - Top N: tasks/top_n.md
          - Chaining two jobs: tasks/chains.md
          - Row histories: tasks/history.md
          - Random values and web services: tasks/recordings.md
      - Copies:
          - Copying without code: tasks/copy.md
          - Many tables into a lake: tasks/many_tables.md
          - Moving from Kafka Connect: tasks/from_connect.md
      - Unit tests:
          - Pipelines and streams: tasks/testing_your_pipeline.md
          - Batch jobs: tasks/testing_batch_jobs.md
      - Your own connectors:
          - An input: tasks/adding_an_input.md
          - A sink: tasks/adding_a_sink.md
          - A package: tasks/connector_packages.md
  - Connectors:
      - Files:
          - Reading CSV, JSON and lines: connectors/file_input.md
          - Reading Parquet, ORC and Avro: connectors/binary_input.md
          - Writing files: connectors/file_sink.md
      - Kafka and queues:
          - Reading topics: connectors/kafka.md
          - Avro: connectors/kafka_avro.md
          - Debezium: connectors/debezium.md
          - Writing topics: connectors/kafka_sink.md
          - RabbitMQ: connectors/rabbitmq.md
      - SQL tables:
          - Reading tables: connectors/table_input.md
          - Mirroring PostgreSQL: connectors/change_input.md
          - Writing tables: connectors/sql.md
          - Large loads: connectors/sql_loads.md
      - Database servers:
          - Connecting: connectors/connecting.md
          - PostgreSQL: connectors/postgresql.md
          - MySQL and MariaDB: connectors/mysql.md
          - Other databases: connectors/other_databases.md
      - Delta Lake and Iceberg:
          - Reading lake tables: connectors/lake_input.md
          - Writing lake tables: connectors/lake.md
      - State:
          - Totals and seen ids: connectors/state.md
  - Operating:
      - Starting a job:
          - Checking a job: operating/check.md
          - Running: operating/running.md
          - Running as a service: operating/service.md
          - Deploying: operating/deploy.md
          - Changing a job: operating/changing.md
      - Watching and sizing:
          - Monitoring: operating/monitoring.md
          - Memory: operating/memory.md
          - Scaling: operating/scaling.md
      - Repairing:
          - Recovery: operating/recovery.md
          - What the kit deletes: operating/deleting.md
          - Computing past windows again: operating/redo.md
      - Storage:
          - Buckets: operating/cloud.md
          - HDFS: operating/hdfs.md
          - The log in a database: operating/database_log.md
          - A second copy of the log: operating/log_copy.md
  - Reference:
      - Commands and terms:
          - Commands: reference/commands.md
          - Error codes: reference/errors.md
          - Glossary: reference/glossary.md
          - Other spellings: reference/spellings.md
      - Types and formats:
          - Column types: reference/column_types.md
          - JSON values: reference/json_values.md
          - File formats: reference/file_formats.md
          - The log's format: reference/log_format.md
      - This release:
          - Versions: reference/versions.md
          - Speed: reference/performance.md
          - What is tested: reference/tested.md
      - Python API:
          - Pipelines: reference/api/pipeline.md
          - Existing jobs: reference/api/jobs.md
          - Inputs: reference/api/inputs.md
          - Sinks: reference/api/sinks.md
          - Declarations: reference/api/declarations.md
          - Log and storage: reference/api/storage.md
          - Monitoring: reference/api/monitoring.md
          - Testing: reference/api/testing.md
