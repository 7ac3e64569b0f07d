"""The web UI: a cluster's metadata, requests and clients, live or at an earlier offset of its metadata log.

The server renders every view. A request takes this way:

1. `serve` runs the HTTP server, `site` has its routes, and `address` parses the position and the filters in the URL.
2. A `page` renders the view. `cluster_page` shows a metadata log, with the `change_list`, the `grid` of partitions, the
   `tables`, the `timeline` and the `migration_view`. `conversation_page` shows a journal, with the `request_list` and
   the fields in `frame_table`. `clients_page` shows consumer groups and chaos runs.
   A long list is cut by `paging`, and filtered by `search`.
3. The view is a tree of `elements`, which is sent as HTML at first and as JSON afterwards. `changes` wakes the browser
   when there is new content. `export` writes the views into one file instead.

These invariants hold:

* Users' text never becomes markup, because only `elements` serializes it.
* A page has no answer of its own: `comparison`, `subject_history`, `live_status` and `problems` call the functions of
  the commands, and the lag is that of the fixture.
* `live_cluster` follows the leader. A page that may not show the present says so, and gives no verdict.
* An open page never blocks a controller: `page_process` runs the pages of `live` in a separate process.

Read `elements`, `page` and `cluster_page` first.
"""
