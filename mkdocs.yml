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
      - Tutorial: tutorial.md
      - Recipes: recipes.md
      - Changing one line of a job: once.md
      - Streaming queries: existing_jobs.md
      - Batch jobs: batch_jobs.md
      - Moving from Kafka Connect: from_connect.md
      - Why this kit exists: why.md
      - Guarantees: guarantees.md
  - Inputs:
      - CSV, JSON and lines: file_input.md
      - Parquet, ORC and Avro: binary_input.md
      - JSON values: json_values.md
      - Kafka: kafka.md
      - Avro in Kafka: kafka_avro.md
      - Debezium: debezium.md
      - SQL tables: table_input.md
      - PostgreSQL's changes: change_input.md
      - Lake tables: lake_input.md
      - RabbitMQ: rabbitmq.md
      - Your own input: adding_an_input.md
  - Sinks:
      - SQL databases: sql.md
      - Files: file_sink.md
      - Chaining two jobs: chains.md
      - File formats: file_formats.md
      - Kafka: kafka_sink.md
      - Delta Lake and Iceberg: lake.md
      - Many tables in a lake: many_tables.md
      - Row histories: history.md
      - Your own sink: adding_a_sink.md
      - Connectors in a package: connector_packages.md
  - Databases:
      - Connecting: connecting.md
      - PostgreSQL: postgresql.md
      - MySQL and MariaDB: mysql.md
      - Other databases: other_databases.md
      - Column types: column_types.md
      - Large windows: sql_loads.md
  - Transforms:
      - Testing: testing_your_pipeline.md
      - Joining two inputs: two_inputs.md
      - State: state.md
      - Random values and services: recordings.md
  - Operations:
      - Commands: commands.md
      - Checking a job: check.md
      - Running: running.md
      - Notebooks: notebooks.md
      - Running as a service: service.md
      - Deploying: deploy.md
      - Monitoring: monitoring.md
      - Memory: memory.md
      - Scaling: scaling.md
      - Recovery: recovery.md
      - What the kit deletes: deleting.md
      - Redoing windows: redo.md
      - Speed: performance.md
  - Storage:
      - Buckets: cloud.md
      - HDFS: hdfs.md
      - The log in a database: database_log.md
      - A second copy of the log: log_copy.md
      - The log's format: log_format.md
  - API reference:
      - Pipelines: reference/pipeline.md
      - Existing jobs: reference/jobs.md
      - Inputs: reference/inputs.md
      - Sinks: reference/sinks.md
      - Declarations: reference/declarations.md
      - Log and storage: reference/storage.md
      - Monitoring: reference/monitoring.md
      - Testing: reference/testing.md
  - Appendix:
      - Error codes: errors.md
      - Glossary: glossary.md
      - Versions: versions.md
      - What was tested: tested.md
