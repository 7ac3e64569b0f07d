import re

from pykraft.toolkit.ui.clients_page import exported_clients
from pykraft.toolkit.ui.clients_view import Bar, ClientsView, FindingView


def test_the_html_report_highlights_faults_that_caused_findings_and_draws_identical_findings_once():
    faults = [Bar(f"fault {number}", ("broker 1",), 10 * number, 10 * number + 1, number, "") for number in (1, 2, 3)]
    lost = [FindingView("lost", "a record", None, 10 * number, number) for number in (1, 2) for _ in range(1000)]
    page = exported_clients(ClientsView(0, 40, "lost", (), lost[:1], faults, {}, (), (), 0, {}, occurrences=lost))
    assert re.findall(r'class="bad">(fault \d)', page) == ["fault 1", "fault 2"]
    assert page.count("<title>a record</title>") == 2
