// Prints one attribute of an MBean, or the result of an operation without parameters.
//
// Standard input has a line for each of: service address, user, password, name of the MBean, attribute or operation.
// `HeapMemoryUsage.used` is a part of an attribute. JmxQuery.class is made from this file: `make jmx`.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import javax.management.MBeanAttributeInfo;
import javax.management.MBeanOperationInfo;
import javax.management.MBeanServerConnection;
import javax.management.ObjectName;
import javax.management.openmbean.CompositeData;
import javax.management.remote.JMXConnector;
import javax.management.remote.JMXConnectorFactory;
import javax.management.remote.JMXServiceURL;

public final class JmxQuery {
    static final String SOURCE = "5513c64968dee7396d59c9536822b553";

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
        String[] lines = new String[5];
        for (int at = 0; at < lines.length; at++) {
            String line = input.readLine();
            lines[at] = line == null ? "" : line;
        }
        int code = 0;
        try {
            Map<String, Object> how = new HashMap<>();
            if (!lines[1].isEmpty()) how.put(JMXConnector.CREDENTIALS, new String[] {lines[1], lines[2]});
            try (JMXConnector connector = JMXConnectorFactory.connect(new JMXServiceURL(lines[0]), how)) {
                System.out.println(value(connector.getMBeanServerConnection(), new ObjectName(lines[3]), lines[4]));
            }
        } catch (Exception error) {
            Throwable cause = error;
            while (cause.getCause() != null) cause = cause.getCause();
            String told = cause.getMessage();
            System.out.println(cause.getClass().getSimpleName() + (told == null ? "" : ": " + told.split("\n")[0].trim()));
            code = 1;
        }
        System.out.flush();
        Runtime.getRuntime().halt(code); // threads of the connection would delay the end
    }

    private static Object value(MBeanServerConnection server, ObjectName name, String member) throws Exception {
        String[] steps = member.split("\\.");
        for (MBeanAttributeInfo one : server.getMBeanInfo(name).getAttributes()) {
            if (!one.getName().equals(steps[0])) continue;
            Object found = server.getAttribute(name, steps[0]);
            for (int at = 1; at < steps.length; at++) found = ((CompositeData) found).get(steps[at]);
            return found;
        }
        for (MBeanOperationInfo one : server.getMBeanInfo(name).getOperations()) {
            if (one.getName().equals(member) && one.getSignature().length == 0) {
                return server.invoke(name, member, new Object[0], new String[0]);
            }
        }
        throw new IllegalArgumentException(name + " has no attribute, and no operation without parameters, named " + member);
    }
}
