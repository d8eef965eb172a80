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
            preload_modules: [windowlog]  # The other packages export some of its names.
            separate_signature: true
            show_bases: false
            show_root_heading: true
            show_source: false

nav:
  - Home: index.md
  - Start:
      - Tutorial: start/tutorial.md
      - Recipes: tasks/recipes.md
      - Changing one line of a job: tasks/once.md
      - Streaming queries: tasks/existing_jobs.md
      - Batch jobs: tasks/batch_jobs.md
      - Moving from Kafka Connect: tasks/from_connect.md
      - Why this kit exists: start/why.md
      - Guarantees: start/guarantees.md
  - Inputs:
      - CSV, JSON and lines: connectors/file_input.md
      - Parquet, ORC and Avro: connectors/binary_input.md
      - JSON values: reference/json_values.md
      - Kafka: connectors/kafka.md
      - Avro in Kafka: connectors/kafka_avro.md
      - Debezium: connectors/debezium.md
      - SQL tables: connectors/table_input.md
      - PostgreSQL's changes: connectors/change_input.md
      - Lake tables: connectors/lake_input.md
      - RabbitMQ: connectors/rabbitmq.md
      - Your own input: tasks/adding_an_input.md
  - Sinks:
      - SQL databases: connectors/sql.md
      - Files: connectors/file_sink.md
      - Chaining two jobs: tasks/chains.md
      - File formats: reference/file_formats.md
      - Kafka: connectors/kafka_sink.md
      - Delta Lake and Iceberg: connectors/lake.md
      - Many tables in a lake: tasks/many_tables.md
      - Row histories: tasks/history.md
      - Your own sink: tasks/adding_a_sink.md
      - Connectors in a package: tasks/connector_packages.md
  - Databases:
      - Connecting: connectors/connecting.md
      - PostgreSQL: connectors/postgresql.md
      - MySQL and MariaDB: connectors/mysql.md
      - Other databases: connectors/other_databases.md
      - Column types: reference/column_types.md
      - Large windows: connectors/sql_loads.md
  - Transforms:
      - Testing: tasks/testing_your_pipeline.md
      - Joining two inputs: tasks/two_inputs.md
      - State: connectors/state.md
      - Random values and services: tasks/recordings.md
  - Operations:
      - Commands: reference/commands.md
      - Checking a job: operating/check.md
      - Running: operating/running.md
      - Notebooks: tasks/notebooks.md
      - Running as a service: operating/service.md
      - Deploying: operating/deploy.md
      - Monitoring: operating/monitoring.md
      - Memory: operating/memory.md
      - Scaling: operating/scaling.md
      - Recovery: operating/recovery.md
      - What the kit deletes: operating/deleting.md
      - Redoing windows: operating/redo.md
      - Speed: reference/performance.md
  - Storage:
      - Buckets: operating/cloud.md
      - HDFS: operating/hdfs.md
      - The log in a database: operating/database_log.md
      - A second copy of the log: operating/log_copy.md
      - The log's format: reference/log_format.md
  - API reference:
      - Pipelines: reference/api/pipeline.md
      - Existing jobs: reference/api/jobs.md
      - Inputs: reference/api/inputs.md
      - Sinks: reference/api/sinks.md
      - Declarations: reference/api/declarations.md
      - Log and storage: reference/api/storage.md
      - Monitoring: reference/api/monitoring.md
      - Testing: reference/api/testing.md
  - Appendix:
      - Error codes: reference/errors.md
      - Glossary: reference/glossary.md
      - Versions: reference/versions.md
      - What was tested: reference/tested.md
