// Qpid Proton for C++: with_proton URL QUEUE CA_FILE. Prints each delivery and first-acquirer.

#include <iostream>
#include <proton/connection.hpp>
#include <proton/connection_options.hpp>
#include <proton/container.hpp>
#include <proton/delivery.hpp>
#include <proton/message.hpp>
#include <proton/messaging_handler.hpp>
#include <proton/receiver_options.hpp>
#include <proton/ssl.hpp>
#include <proton/tracker.hpp>

class client : public proton::messaging_handler {
    std::string url, queue, ca_file;
    int sent = 0, accepted = 0, received = 0;

    void on_container_start(proton::container &container) override {
        proton::connection_options options;
        options.user("guest").password("guest").ssl_client_options({ca_file});
        container.connect(url, options);
    }

    void on_connection_open(proton::connection &connection) override {
        connection.open_sender(queue);
    }

    void on_sendable(proton::sender &sender) override {
        while (sent < 2) sender.send(proton::message(sent++ ? "second" : "first"));
    }

    void on_tracker_accept(proton::tracker &tracker) override {
        if (++accepted < 2) return;
        auto options = proton::receiver_options().credit_window(0).auto_accept(false);
        tracker.connection().open_receiver(queue, options).add_credit(1);
    }

    void on_message(proton::delivery &delivery, proton::message &message) override {
        std::cout << message.body() << ' ' << message.first_acquirer() << '\n';
        auto receiver = delivery.receiver();
        switch (received++) {
            case 0: delivery.release(); break;
            case 1: delivery.modify(); break;
            case 2: delivery.reject(); break;
            default: delivery.accept();
        }
        receiver.add_credit(1);
        if (received == 4) receiver.drain();
    }

    void on_receiver_drain_finish(proton::receiver &receiver) override {
        std::cout << "drained\n";
        receiver.connection().close();
    }

  public:
    explicit client(char **arguments) : url(arguments[1]), queue(arguments[2]), ca_file(arguments[3]) {}
};

int main(int count, char **arguments) {
    if (count != 4) return 2;
    client handler(arguments);
    proton::container(handler).run();
}
